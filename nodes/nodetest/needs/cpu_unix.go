//go:build unix

package needs

import (
	"syscall"
	"time"
)

// CPUTime returns the processor time that this process has used. Unlike real time, it does not depend on the load of
// the machine. The test must not be parallel.
func CPUTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for invalid arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
