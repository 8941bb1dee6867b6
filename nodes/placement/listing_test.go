package placement_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// A listing combines the pages of all nodes, with each key once. It marks the keys whose existence only a get can
// decide.
func TestListing(t *testing.T) {
	clock := events.NewClock(time.Now)
	older, newer := clock.Next(), clock.Next()
	key := func(text string, v events.Version) events.KeyInfo {
		return events.KeyInfo{Key: []byte(text), Version: v}
	}
	for name, tt := range map[string]struct {
		copies       events.Copies
		nodes        [][]events.KeyInfo
		more         []int
		unresponsive []int
		want         string // key, nodes, and "?" if a get must decide
	}{
		"all agree":         {3, [][]events.KeyInfo{{key("a", older)}, {key("a", older)}, {key("a", older)}}, nil, nil, "a012"},
		"a majority agrees": {3, [][]events.KeyInfo{{key("a", older)}, {}, {key("a", older)}}, nil, nil, "a02"},
		"one node missed a write": {3, [][]events.KeyInfo{{key("a", older)}, {key("a", newer)}, {key("a", newer)}},
			nil, nil, "a120"},
		"only one has it": {3, [][]events.KeyInfo{{}, {key("a", older)}, {}}, nil, []int{2}, "a1?"},
		"beyond the end of a page": {3, [][]events.KeyInfo{{key("a", older), key("c", older)},
			{key("a", older), key("b", older)}, {key("b", older), key("c", older)}}, []int{1}, nil, "a01 b12"},
		"on a non-owner": {1, [][]events.KeyInfo{{}, {}, {}, {key("a", older)}}, nil, nil, "a3?"},
		"every-match": {events.EveryMatch, [][]events.KeyInfo{{key("a", older)}, {}, {key("a", newer)}},
			nil, []int{1}, "a20?"},
	} {
		m, err := placement.New(events.Cluster{Name: "c", Epoch: 1, Copies: tt.copies, Nodes: []events.Member{
			{Name: "n0", Rule: "md5 % 1 == 0"}, {Name: "n1", Rule: "md5 % 1 == 0"}, {Name: "n2", Rule: "otherwise"}}})
		if err != nil {
			t.Fatal(err)
		}
		l := placement.NewListing(m)
		for i, keys := range tt.nodes {
			l.Add(i, keys, slices.Contains(tt.more, i))
		}
		for _, i := range tt.unresponsive {
			l.Miss(i)
		}
		keys, more := l.Keys()
		var got []string
		for _, k := range keys {
			text := string(k.Key) + strings.Trim(strings.ReplaceAll(fmt.Sprint(k.Nodes), " ", ""), "[]")
			if !k.Agreed {
				text += "?"
			}
			got = append(got, text)
		}
		if all := strings.Join(got, " "); all != tt.want || more != (tt.more != nil) {
			t.Errorf("%s: %q, more %v; want %q", name, all, more, tt.want)
		}
	}
}
