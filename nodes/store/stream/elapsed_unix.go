//go:build linux || darwin

package stream

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// elapsed is a time that goes on while the machine sleeps, and that nobody can set: others may become the node
// meanwhile, and Go's own stands still. It counts from the start of the machine, and without one from start.
func elapsed(start time.Time) time.Duration {
	clock := int32(7) // CLOCK_BOOTTIME
	if runtime.GOOS == "darwin" {
		clock = unix.CLOCK_MONOTONIC // which sleeps on Linux only
	}
	var now unix.Timespec
	if err := unix.ClockGettime(clock, &now); err != nil {
		return time.Since(start)
	}
	return time.Duration(now.Nano())
}
