package uptime

import (
	"testing"
	"time"
)

func TestClock(t *testing.T) {
	before := time.Now()
	c := New()
	if elapsed, limit := c.Elapsed(), time.Since(before)+time.Millisecond; elapsed < 0 || elapsed > limit {
		t.Errorf("Elapsed() = %v, want 0 to %v", elapsed, limit)
	}
	if slept := c.Slept(); slept > time.Millisecond {
		t.Errorf("Slept() = %v without any sleep", slept)
	}
	if _, ok := sinceBoot(); !ok {
		return
	}
	c.boot -= time.Hour // the system's clock has advanced, and Go's has not
	if slept := c.Slept(); slept.Round(time.Minute) != time.Hour {
		t.Errorf("Slept() = %v after an hour of sleep", slept)
	}
}
