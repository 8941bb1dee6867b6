package host

import (
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/placement"
)

func TestMayHaveLastCopy(t *testing.T) {
	for _, tt := range []struct {
		node, down string
		copies     []events.Copies // of each map in use
		want       bool
	}{
		{"a", "", []events.Copies{1}, true},
		{"a", "", []events.Copies{events.EveryMatch}, true},
		{"a", "", []events.Copies{2}, false},
		{"a", "", []events.Copies{3}, false},
		{"a", "", []events.Copies{3, 1}, true},
		{"a", "b", []events.Copies{3}, true},
		{"a", "phone", []events.Copies{3}, false},
		{"phone", "", []events.Copies{1}, false},
		{"stranger", "", []events.Copies{1}, false},
	} {
		var maps []*placement.Map
		for _, copies := range tt.copies {
			m, err := placement.New(events.Cluster{Name: "x", Epoch: 1, Copies: copies, Nodes: []events.Member{
				{Name: "a", Rule: "md5 % 2 == 0"},
				{Name: "b", Rule: "sha1 % 3 == 0"},
				{Name: "c", Rule: "otherwise"},
				{Name: "phone", Rule: "nothing"},
			}})
			if err != nil {
				t.Fatal(err)
			}
			maps = append(maps, m)
		}
		if got := mayHaveLastCopy(tt.node, strings.Fields(tt.down), maps); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}
