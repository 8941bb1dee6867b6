package proc

import (
	"os"
	"syscall"
)

// environmentLimits returns the maximum size of one variable, and of all arguments and variables; see execve(2).
func environmentLimits() (one, all uint64) {
	const maxAll = 6 << 20
	one = 32 * uint64(os.Getpagesize())

	var stack syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_STACK, &stack) != nil {
		return one, maxAll
	}
	return one, max(128<<10, min(stack.Cur/4, maxAll))
}
