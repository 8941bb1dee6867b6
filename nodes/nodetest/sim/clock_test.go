package sim

import (
	"testing"
	"time"
)

// A simulated time behaves like one from time.Now: the duration between two readings does not depend on how the wall
// clock was set.
func TestReading(t *testing.T) {
	startMS := time.UnixMilli(startMS)
	for _, set := range []time.Duration{0, time.Second, -2 * time.Hour, 73 * year, -56 * year} {
		before, after := reading(startMS, time.Second), reading(startMS.Add(set), 3*time.Second)
		if took := after.Sub(before); took != 2*time.Second || !after.After(before) {
			t.Errorf("wall clock set by %v: elapsed time = %v, want 2s", set, took)
		}
		if !after.Round(0).Equal(startMS.Add(set)) || after.UnixMilli() != startMS.Add(set).UnixMilli() {
			t.Errorf("wall clock set by %v: wrong wall time %v", set, after)
		}
		if later := after.Add(time.Minute); later.Sub(before) != time.Minute+2*time.Second {
			t.Errorf("a minute later: elapsed time = %v, want 1m2s", later.Sub(before))
		}
	}
}
