package broker

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"
)

// A route counts as hung only if it stops after carrying traffic every second. An irregular route may pause.
func TestTrackTraffic(t *testing.T) {
	for sent, want := range map[string]bool{ // one character per check: x for traffic, a dot for none
		"":                false,
		"...............": false,
		"xxx..x....x....": false,
		"xxxxxx.":         false,
		"xxxxxx..":        true,
		"xxxxx.x.":        false,
		"xxxxx..x":        false,
	} {
		var before map[uint64]traffic
		hung, route := false, server.RouteInfo{Rid: 1}
		for _, sample := range sent {
			if sample == 'x' {
				route.InMsgs++
			}
			before, hung = trackTraffic(before, []*server.RouteInfo{&route})
		}
		if hung != want {
			t.Errorf("traffic %q: hung = %v, want the opposite", sent, hung)
		}
	}
}
