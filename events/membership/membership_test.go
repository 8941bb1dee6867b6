package membership_test

import (
	"slices"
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

// Callers count the names, so a node that several maps have must occur once.
func TestGivenUpAndInvolved_NameEachNodeOnce(t *testing.T) {
	members := []events.Member{{Name: "y"}, {Name: "a"}, {Name: "x"}}
	earlier := []events.Cluster{{Epoch: 2, Nodes: members}, {Epoch: 1, Nodes: members}}
	current := events.Cluster{Epoch: 3, Nodes: members[1:2], Lost: map[string]uint64{"x": 3, "y": 3}}

	if got := membership.GivenUp(current, earlier); !slices.Equal(got, []string{"x", "y"}) {
		t.Errorf("GivenUp = %v, want x and y", got)
	}
	if got := membership.Involved(&events.Info{Cluster: current, Earlier: earlier}); !slices.Equal(got, []string{"a"}) {
		t.Errorf("Involved = %v, want a", got)
	}
}
