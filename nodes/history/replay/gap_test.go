package replay_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"dht/events"
	"dht/events/intent"
	"dht/nodes/history"
	"dht/nodes/history/replay"
)

// describeGap is like describeState, and also reports whether a gap hides a key that no node has reported.
func describeGap(c replay.Cluster, unconfirmed bool) string {
	var parts []string
	for r, err := range c.StateAt(at, replay.Selection{Unconfirmed: unconfirmed}) {
		if uncertain, ok := errors.AsType[*replay.UncertainError](err); ok {
			parts = append(parts, fmt.Sprintf("uncertain %s", uncertain.Keys))
		} else if gap, ok := errors.AsType[*replay.GapError](err); ok && gap.Hides([]byte("other")) {
			parts = append(parts, fmt.Sprintf("gap %s", gap.Uncertain.Keys))
		} else {
			parts = append(parts, fmt.Sprintf("%s=%s", r.Key, r.Value))
		}
	}
	return strings.Join(parts, " ")
}

func TestStateAt_Unconfirmed(t *testing.T) {
	old, due := put("k", "old", 1, -60_000), put("k", "new", 2, -3000)
	deleted, later := put("k", "", 3, -2500), put("k", "later", 4, 3000)
	crashed := with(due, func(l *history.Line) { l.Latest = at + 60_000 })
	unmarked := put("k", "", 3, 500) // an undo goes back to just before the mark
	for name, tc := range map[string]struct {
		nodes         journals // each owns every key
		without, with string
	}{
		"one of two":            {journals{"a": {old, due, later}, "b": nil}, "gap [k]", "k=new"},
		"one of two, deleted":   {journals{"a": {old, deleted}, "b": nil}, "gap [k]", ""},
		"one of two, crashed":   {journals{"a": {old, crashed}, "b": nil}, "gap [k]", "uncertain [k]"},
		"one of two, committed": {journals{"a": {old, lock(2, intent.Committed)}, "b": nil}, "gap [k]", "k=new"},
		"one of two, locked":    {journals{"a": {old, lock(2, intent.Pending)}, "b": nil}, "gap [k]", "k=old"},
		"two of three":          {journals{"a": {old, due}, "b": {old}, "c": nil}, "uncertain [k]", "k=new"},
		"one of three":          {journals{"a": {old}, "b": nil, "c": nil}, "gap [k]", "k=old gap []"},
		"one of three, deleted": {journals{"a": {old, deleted}, "b": nil, "c": nil}, "gap [k]", "gap [k]"},
		"one of three, undo":    {journals{"a": {old, unmarked}, "b": nil, "c": nil}, "gap [k]", "k=old gap []"},
		"one of three, crashed": {journals{"a": {old, crashed}, "b": nil, "c": nil}, "gap [k]", "gap [k]"},
		"known to have failed":  {journals{"a": {old, due}, "b": {old}, "c": {old}}, "k=old", "k=old"},
	} {
		c := tc.nodes.cluster(events.Copies(len(tc.nodes)))
		for unconfirmed, want := range map[bool]string{false: tc.without, true: tc.with} {
			if got := describeGap(c, unconfirmed); got != want {
				t.Errorf("%s, unconfirmed %v: got %q, want %q", name, unconfirmed, got, want)
			}
		}
	}
}
