package repair_test

import (
	"context"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/repair"
)

// A tombstone stays as long as one owner lacks it. Once it is purged, nothing older is accepted.
func TestRepair_ForgetsTombstones(t *testing.T) {
	n := newNetwork(t, nil)
	linux, key := n.Nodes["linux"], []byte("l1")
	r := repair.New(repair.Options{Node: linux, Ask: n.ask, Every: time.Nanosecond, Failed: func(error) {},
		Wait: func(context.Context, time.Duration) error { return nil }})
	n.one(t, "mac", events.OpAccept, events.Request{Key: key, Value: []byte("v"), Version: linux.Clock.Next()})
	deleted := linux.Clock.Next()
	for _, name := range []string{"linux", "android"} {
		n.one(t, name, events.OpAccept, events.Request{Key: key, Deleted: true, Version: deleted})
	}
	forgets := func(rounds int) bool {
		for range rounds {
			n.Advance(5 * time.Second)
			r.Round(t.Context())
		}
		// What it has promised is durable first; the store does one thing after the other.
		n.one(t, "linux", events.OpAccept, events.Request{Key: []byte("l2"), Version: linux.Clock.Next()})
		return linux.PurgedUpTo().Compare(deleted) >= 0
	}
	n.away.Store(true)
	if forgets(20) {
		t.Error("it is forgotten though mac was away")
	}
	n.away.Store(false)
	if forgets(2) {
		t.Error("it is forgotten at once")
	}
	if a := n.one(t, "mac", events.OpGet, events.Request{Key: key}); a.Status != events.StatusDeleted {
		t.Errorf("mac says %s", a.Status)
	}
	if !forgets(10) {
		t.Error("it is never forgotten")
	}
	if promised := linux.Promised([]byte("l3")); promised.Compare(deleted) < 0 {
		t.Errorf("promised for every key is only %s", promised)
	}
}

// A tombstone that arrives during the last comparison before a purge may stay unknown to another owner. The node must
// therefore have stopped accepting those versions before that comparison begins.
func TestRepair_FencesBeforeItPurges(t *testing.T) {
	n := newNetwork(t, nil)
	linux, purges := n.Nodes["linux"], 0
	r := repair.New(repair.Options{Node: linux, Ask: n.ask, Every: time.Nanosecond, Failed: func(error) {},
		Wait: func(context.Context, time.Duration) error { return nil }})
	for range 30 {
		n.Advance(5 * time.Second)
		for name, node := range n.Nodes { // advance the durable reservations
			n.one(t, name, events.OpPrepare, events.Request{Key: []byte("l2"), Version: node.Clock.Next()})
		}
		fence, before := linux.Promised([]byte("l1")), linux.PurgedUpTo()
		r.Round(t.Context())
		if purged := linux.PurgedUpTo(); purged != before {
			if purges++; purged.Compare(fence) > 0 {
				t.Fatalf("purged up to %s, but accepted anything above %s during the comparison", purged, fence)
			}
		}
	}
	if purges == 0 {
		t.Error("nothing was purged")
	}
}
