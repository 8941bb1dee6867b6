package stream

import (
	"testing"
	"time"
)

// UseGoClock makes leases follow virtual time until the test ends. The test must not be parallel.
func UseGoClock(t *testing.T) {
	original := newLeaseClock
	t.Cleanup(func() { newLeaseClock = original })
	newLeaseClock = func() func() time.Duration {
		start := time.Now()
		return func() time.Duration { return time.Since(start) }
	}
}
