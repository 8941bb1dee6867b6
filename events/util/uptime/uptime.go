// Package uptime measures elapsed time including the time that the machine was asleep.
//
// Go's monotonic clock stops during sleep on Linux, Android and macOS. That is wrong for anything that other machines
// time as well, such as a TTL or a lease. No clock here can be set, and none counts while a virtual machine is paused.
package uptime

import "time"

// Clock measures time from its creation. It is safe for concurrent use.
type Clock struct {
	start time.Time
	boot  time.Duration // time since boot at start
}

// New returns a clock that starts now.
func New() Clock {
	c := Clock{start: time.Now()}
	c.boot, _ = sinceBoot()
	return c
}

// Elapsed returns the time since the clock was created, including sleep.
func (c Clock) Elapsed() time.Duration {
	if now, ok := sinceBoot(); ok {
		return now - c.boot
	}
	return time.Since(c.start)
}

// Slept returns the part of [Clock.Elapsed] that Go's monotonic clock has missed. It never overestimates, but a call
// that is preempted may return less than an earlier one.
func (c Clock) Slept() time.Duration {
	elapsed := c.Elapsed() // read first, so that a delay between the two readings does not look like sleep
	return max(0, elapsed-time.Since(c.start))
}
