//go:build linux || darwin

package uptime

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// sinceBoot reads the system's clock that keeps counting during sleep.
func sinceBoot() (d time.Duration, ok bool) {
	clock := int32(7) // CLOCK_BOOTTIME
	if runtime.GOOS == "darwin" {
		// Unlike on Linux, it counts sleep. Like Go's clock, it is not slewed, so drift does not look like sleep.
		clock = unix.CLOCK_MONOTONIC_RAW
	}
	var now unix.Timespec
	if err := unix.ClockGettime(clock, &now); err != nil {
		return 0, false
	}
	return time.Duration(now.Nano()), true
}
