package broker

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"
)

// TestHear: who speaks now and then may be silent; who has spoken each second may not.
func TestHear(t *testing.T) {
	for sent, want := range map[string]bool{ // at each look: something, or nothing
		"":                false,
		"...............": false,
		"xxx..x....x....": false,
		"xxxxxx.":         false,
		"xxxxxx..":        true,
		"xxxxx.x.":        false,
		"xxxxx..x":        false,
	} {
		var before map[uint64]traffic
		silent, route := false, server.RouteInfo{Rid: 1}
		for _, what := range sent {
			if what == 'x' {
				route.InMsgs++
			}
			before, silent = trackTraffic(before, []*server.RouteInfo{&route})
		}
		if silent != want {
			t.Errorf("%q is silent: %v", sent, silent)
		}
	}
}
