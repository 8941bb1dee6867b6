//go:build unix

package tcp

import "syscall"

// maxOpenFiles returns the process's limit on open files. The Go runtime has already raised it to the hard limit.
func maxOpenFiles() (n uint64, ok bool) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, false
	}
	return uint64(limit.Cur), true
}
