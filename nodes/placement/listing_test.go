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

// What nodes list is one list: each key once, and what a get finds is told from what only a get can tell.
func TestListing(t *testing.T) {
	clock := events.NewClock(time.Now)
	older, newer := clock.Next(), clock.Next()
	key := func(text string, v events.Version) events.KeyInfo {
		return events.KeyInfo{Key: []byte(text), Version: v}
	}
	for name, tt := range map[string]struct {
		copies events.Copies
		nodes  [][]events.KeyInfo
		more   []int
		silent []int
		want   string // key, nodes, and ? where a get has to tell
	}{
		"all agree":            {3, [][]events.KeyInfo{{key("a", older)}, {key("a", older)}, {key("a", older)}}, nil, nil, "a012"},
		"a majority agrees":    {3, [][]events.KeyInfo{{key("a", older)}, {}, {key("a", older)}}, nil, nil, "a02"},
		"one has missed it":    {3, [][]events.KeyInfo{{key("a", older)}, {key("a", newer)}, {key("a", newer)}}, nil, nil, "a120"},
		"only one has it":      {3, [][]events.KeyInfo{{}, {key("a", older)}, {}}, nil, []int{2}, "a1?"},
		"behind a page's end":  {3, [][]events.KeyInfo{{key("a", older), key("c", older)}, {key("a", older), key("b", older)}, {key("b", older), key("c", older)}}, []int{1}, nil, "a01 b12"},
		"somebody else has it": {1, [][]events.KeyInfo{{}, {}, {}, {key("a", older)}}, nil, nil, "a3?"},
		"each acts by itself":  {events.EveryMatch, [][]events.KeyInfo{{key("a", older)}, {}, {key("a", newer)}}, nil, []int{1}, "a20?"},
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
		for _, i := range tt.silent {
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
