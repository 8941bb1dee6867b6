package clustercmd

import (
	"errors"
	"testing"

	"dht/client"
	"dht/events"
	"dht/nodes/placement"
)

func TestMarkLost_WhileCopiesAreAdded(t *testing.T) {
	var members []events.Member
	for _, name := range []string{"a", "b", "c", "dead"} {
		members = append(members, events.Member{Name: name, Rule: "otherwise"})
	}
	maps, err := placement.ParseAll([]events.Cluster{{Name: "x", Epoch: 2, Copies: 3, Nodes: members},
		{Name: "x", Epoch: 3, Copies: 3, Nodes: members[:3]}})
	if err != nil {
		t.Fatal(err)
	}
	for copies, want := range map[events.Copies]error{1: events.ErrRefused, 3: nil} {
		info := events.Info{Earlier: []events.Cluster{{Name: "x", Epoch: 1, Copies: copies, Nodes: members}}}
		nodes := []client.NodeStatus{{Name: "a", Up: true, Info: info}, {Name: "dead"}}
		if _, err := markLost(nodes, maps[0], maps[1], false); !errors.Is(err, want) {
			t.Errorf("during a change from %v copies: got %v, want %v", copies, err, want)
		}
	}
}

func TestKeysAtStake(t *testing.T) {
	nodes := []client.NodeStatus{
		{Name: "nas", Up: true, Expected: 0.75, Info: events.Info{Keys: 300}},
		{Name: "pi", Expected: 0.25},
		{Name: "phone", Rule: `prefix "phone/" only`, Prefix: true},
	}
	for want, names := range map[string][]string{
		`about 100 keys`:                                       {"pi"},
		`all keys with the prefix "phone/"`:                    {"phone"},
		`all keys with the prefix "phone/" and about 100 keys`: {"pi", "phone"},
		`keys`: {"one that is leaving"},
	} {
		if got := keysAtStake(nodes, names); got != want {
			t.Errorf("%v: got %q, want %q", names, got, want)
		}
	}
}
