//go:build unix

package doctor

import "syscall"

// openFiles returns the open file limit. As in a node, the Go runtime has already raised it to the hard limit.
func openFiles() (n uint64, limited bool) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, false
	}
	return uint64(limit.Cur), true
}
