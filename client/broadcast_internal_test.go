package client

import (
	"testing"
	"time"
)

// TestHasSlept checks the detection of a long suspend, after which the nodes may have forgotten the client's requests.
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
