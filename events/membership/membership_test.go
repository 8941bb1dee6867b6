package membership_test

import (
	"testing"

	"dht/events"
	"dht/events/membership"
)

func TestIsLeaving(t *testing.T) {
	with := func(epoch uint64) []events.Cluster {
		return []events.Cluster{{Epoch: epoch, Nodes: []events.Member{{Name: "x"}}}}
	}
	lostAt := func(epoch uint64) events.Cluster {
		return events.Cluster{Epoch: 9, Lost: map[string]uint64{"x": epoch}}
	}

	for name, tt := range map[string]struct {
		info events.Info
		want bool
	}{
		"a member":                    {events.Info{Cluster: with(9)[0], Earlier: with(8)}, false},
		"gone":                        {events.Info{Cluster: lostAt(0)}, false},
		"drained":                     {events.Info{Cluster: lostAt(0), Earlier: with(8)}, true},
		"given up":                    {events.Info{Cluster: lostAt(9), Earlier: with(8)}, false},
		"given up, back, and drained": {events.Info{Cluster: lostAt(3), Earlier: with(8)}, true},
	} {
		if got := membership.IsLeaving(&tt.info, "x"); got != tt.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
