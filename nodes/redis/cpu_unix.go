//go:build unix

package redis

import (
	"syscall"
	"time"
)

// cpuTime returns the CPU time used by this process, if available.
func cpuTime() (user, system time.Duration, ok bool) {
	var used syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &used) != nil {
		return 0, 0, false
	}
	return time.Duration(used.Utime.Nano()), time.Duration(used.Stime.Nano()), true
}
