// Package uptime measures elapsed time including the time that the machine was asleep.
//
// Go's monotonic clock stops during sleep on Linux, Android and macOS. That is wrong for anything that other machines
// time as well, such as a TTL or a lease. No clock here can be set, and none counts while a virtual machine is paused.
//
// A clock that is created in the virtual time of testing/synctest follows that time, and never sleeps.
package uptime

import "time"

// Clock measures time from its creation. It is safe for concurrent use.
type Clock struct {
	start   time.Time
	boot    time.Duration // time since boot at start
	virtual bool          // start is in virtual time
}

// New returns a clock that starts now.
func New() Clock {
	c := Clock{start: time.Now()}
	c.boot, _ = sinceBoot()
	c.virtual = isVirtual(c.start)
	return c
}

// isVirtual reports whether now, a result of [time.Now], is in the virtual time of testing/synctest. Package time has
// no function for that, but it gives such a time no monotonic reading. A real time lacks one only if the wall clock is
// outside the years 1885 to 2157, and virtual time begins in 2000.
func isVirtual(now time.Time) bool {
	hasMonotonic := now != now.Round(0)
	return !hasMonotonic && now.Year() > 1885 && now.Year() < 2157
}

// Elapsed returns the time since the clock was created, including sleep.
func (c Clock) Elapsed() time.Duration {
	if now, ok := sinceBoot(); ok && !c.virtual {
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
