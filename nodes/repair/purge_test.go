package repair_test

import (
	"context"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/repair"
)

// A tombstone is kept as long as one owner lacks it. Once it is purged, nothing older is accepted.
func TestRepair_PurgesTombstones(t *testing.T) {
	n := newNetwork(t, nil)
	linux, key := n.Nodes["linux"], []byte("l1")
	r := repair.New(repair.Options{Node: linux, Ask: n.request, Every: time.Nanosecond, Failed: func(error) {},
		Wait: func(context.Context, time.Duration) error { return nil }})
	n.one(t, "mac", events.OpAccept, events.Request{Key: key, Value: []byte("v"), Version: linux.Clock.Next()})
	deleted := linux.Clock.Next()
	for _, name := range []string{"linux", "android"} {
		n.one(t, name, events.OpAccept, events.Request{Key: key, Deleted: true, Version: deleted})
	}
	purgedAfter := func(rounds int) bool {
		for range rounds {
			n.Advance(5 * time.Second)
			r.Round(t.Context())
		}
		// The store works in order, so the node's promise is durable once this write returns.
		n.one(t, "linux", events.OpAccept, events.Request{Key: []byte("l2"), Version: linux.Clock.Next()})
		return linux.PurgedUpTo().Compare(deleted) >= 0
	}
	n.macDown.Store(true)
	if purgedAfter(20) {
		t.Error("the tombstone was purged while mac was down")
	}
	n.macDown.Store(false)
	if purgedAfter(2) {
		t.Error("the tombstone was purged too soon")
	}
	if a := n.one(t, "mac", events.OpGet, events.Request{Key: key}); a.Status != events.StatusDeleted {
		t.Errorf("mac answers %s, want deleted", a.Status)
	}
	if !purgedAfter(10) {
		t.Error("the tombstone is never purged")
	}
	if promised := linux.Promised([]byte("l3")); promised.Compare(deleted) < 0 {
		t.Errorf("the promise for all keys is %s, want at least the purged version", promised)
	}
}

// A tombstone that arrives during the last comparison before a purge may stay unknown to another owner. The node must
// therefore have stopped accepting those versions before that comparison begins.
func TestRepair_RaisesFloorBeforeItPurges(t *testing.T) {
	n := newNetwork(t, nil)
	linux, purges := n.Nodes["linux"], 0
	r := repair.New(repair.Options{Node: linux, Ask: n.request, Every: time.Nanosecond, Failed: func(error) {},
		Wait: func(context.Context, time.Duration) error { return nil }})
	for range 30 {
		n.Advance(5 * time.Second)
		for name, node := range n.Nodes { // advance the durable reservations
			n.one(t, name, events.OpPrepare, events.Request{Key: []byte("l2"), Version: node.Clock.Next()})
		}
		floor, before := linux.Promised([]byte("l1")), linux.PurgedUpTo()
		r.Round(t.Context())
		if purged := linux.PurgedUpTo(); purged != before {
			if purges++; purged.Compare(floor) > 0 {
				t.Fatalf("purged up to %s, but accepted anything above %s during the comparison", purged, floor)
			}
		}
	}
	if purges == 0 {
		t.Error("nothing was purged")
	}
}
