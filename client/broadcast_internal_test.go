package client

import (
	"testing"
	"time"
)

// TestHasSlept: only a machine that has slept for long may find that the nodes have forgotten what it has asked.
func TestHasSlept(t *testing.T) {
	for _, test := range []struct {
		wall, running time.Duration
		want          bool
	}{
		{time.Second, time.Second, false},
		{3 * time.Second, time.Second, false},
		{time.Hour, time.Second, true},
		{-time.Hour, time.Second, false}, // its clock was set back
	} {
		if got := hasSlept(test.wall, test.running); got != test.want {
			t.Errorf("%v by the wall clock, %v of running: %v, want %v", test.wall, test.running, got, test.want)
		}
	}
}
