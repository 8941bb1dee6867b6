package uptime

import (
	"testing"
	"testing/synctest"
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
	if elapsed := c.Elapsed(); elapsed < time.Hour {
		t.Errorf("Elapsed() = %v after an hour of sleep", elapsed)
	}
}

func TestClock_VirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New()
		c.boot -= time.Hour // the machine has stalled
		time.Sleep(time.Minute)
		if elapsed, slept := c.Elapsed(), c.Slept(); elapsed != time.Minute || slept != 0 {
			t.Errorf("after a virtual minute, Elapsed() = %v and Slept() = %v; want 1m0s and 0s", elapsed, slept)
		}
	})
}

// A machine whose wall clock is far off must still count its sleep.
func TestIsVirtual_WrongWallClock(t *testing.T) {
	for _, year := range []int{1884, 2157, 9999} {
		if isVirtual(time.Date(year, time.December, 1, 0, 0, 0, 0, time.UTC)) {
			t.Errorf("the year %d is taken for virtual time", year)
		}
	}
}
