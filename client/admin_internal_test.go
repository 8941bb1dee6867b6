package client

import (
	"slices"
	"testing"

	"dht/events"
)

// Only a member's report ends a change. Silence does not, and neither does the node that is leaving.
func TestMoveProgress_NeedsAMember(t *testing.T) {
	members := []events.Member{{Name: "a", Rule: "otherwise"}, {Name: "b", Rule: "otherwise"}}
	before := events.Cluster{Name: "home", Epoch: 1, Copies: 1}
	before.Nodes = append(slices.Clone(members), events.Member{Name: "old", Rule: "otherwise"})
	after := events.Cluster{Name: "home", Epoch: 2, Copies: 1, Nodes: members}

	moving := func(node string) events.Info {
		return events.Info{Node: node, Map: events.MapID{Epoch: 2}, Cluster: after, Earlier: []events.Cluster{before}}
	}
	done := func(node string) events.Info {
		info := moving(node)
		info.Clean = true
		info.Earlier = []events.Cluster{}
		return info
	}

	for name, tt := range map[string]struct {
		infos []events.Info
		left  []string
	}{
		"only the leaving node answers": {[]events.Info{moving("old")}, []string{"a", "b", "old"}},
		"only it knows the end":         {[]events.Info{done("old")}, []string{"a", "b"}},
		"one member knows the end":      {[]events.Info{done("a")}, nil},
		"another member does not":       {[]events.Info{done("a"), moving("b")}, []string{"b"}},
	} {
		var left []string
		for _, l := range moveProgress(tt.infos[0], tt.infos).Left {
			left = append(left, l.Node)
		}
		if !slices.Equal(left, tt.left) {
			t.Errorf("%s: the change waits for %v, want %v", name, left, tt.left)
		}
	}
}
