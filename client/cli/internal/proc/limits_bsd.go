//go:build darwin || freebsd

package proc

import (
	"math"
	"syscall"
)

// environmentLimits returns the maximum size of one variable, and of all arguments and variables.
func environmentLimits() (one, all uint64) {
	limit, err := syscall.SysctlUint32("kern.argmax")
	if err != nil {
		return math.MaxUint64, math.MaxUint64
	}
	return uint64(limit), uint64(limit)
}
