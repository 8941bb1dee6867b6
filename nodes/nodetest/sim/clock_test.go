package sim

import (
	"testing"
	"time"
)

// TestReading: a time of the simulation behaves as one that the machine's clock has given: what passes between two of
// them does not depend on how the wall clock was set.
func TestReading(t *testing.T) {
	startMS := time.UnixMilli(startMS)
	for _, set := range []time.Duration{0, time.Second, -2 * time.Hour, 73 * year, -56 * year} {
		before, after := reading(startMS, time.Second), reading(startMS.Add(set), 3*time.Second)
		if took := after.Sub(before); took != 2*time.Second || !after.After(before) {
			t.Errorf("set by %v it says that %v have passed", set, took)
		}
		if !after.Round(0).Equal(startMS.Add(set)) || after.UnixMilli() != startMS.Add(set).UnixMilli() {
			t.Errorf("set by %v it shows %v", set, after)
		}
		if later := after.Add(time.Minute); later.Sub(before) != time.Minute+2*time.Second {
			t.Errorf("a minute later %v have passed", later.Sub(before))
		}
	}
}
