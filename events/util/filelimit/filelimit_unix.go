//go:build unix

package filelimit

import "syscall"

func get() uint64 {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return None
	}
	return uint64(limit.Cur) // signed on some systems
}
