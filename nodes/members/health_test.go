package members_test

import (
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/members"
	"dht/nodes/placement"
)

func TestTable_CheckQuorum(t *testing.T) {
	m, err := placement.New(events.Cluster{Name: "home", Epoch: 1, Copies: 3, Nodes: []events.Member{
		{Name: "a", Rule: "otherwise"}, {Name: "b", Rule: "otherwise"}, {Name: "c", Rule: "otherwise"},
		{Name: "phone", Rule: "nothing"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	table := members.New(members.Self{Name: "a", Started: now}, m, nil)
	for _, step := range []struct {
		name      string
		heartbeat events.Beat
		quorum    bool
		impaired  []string
	}{
		{"alone", events.Beat{Node: "a"}, false, nil},
		{"a phone does not vote", events.Beat{Node: "phone"}, false, nil},
		{"a peer is up", events.Beat{Node: "b"}, true, nil},
		{"its disk hangs", events.Beat{Node: "b", Health: events.HealthBadDisk}, false, []string{"b"}},
		{"it still lacks a quorum", events.Beat{Node: "b", Health: events.HealthNoQuorum}, true, []string{"b"}},
		{"it recovers", events.Beat{Node: "b"}, true, nil},
		{"it stops", events.Beat{Node: "b", Going: true}, false, nil},
	} {
		table.Beat(step.heartbeat, events.PathNATS, now)
		if err := table.CheckQuorum(now); (err == nil) != step.quorum {
			t.Errorf("%s: CheckQuorum() = %v", step.name, err)
		}
		if got := table.View().Impaired; !slices.Equal(got, step.impaired) {
			t.Errorf("%s: %v are impaired, want %v", step.name, got, step.impaired)
		}
	}
}
