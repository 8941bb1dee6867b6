package nodes_test

import (
	"testing"
	"time"

	"dht/events"
)

// madeUp are versions that no clock stamps for thousands of years.
func madeUp(t *testing.T) []events.Version {
	t.Helper()
	last, err := events.ParseVersion([]byte("ffffffff-ffff-7fff-bfff-ffffffffffff"))
	if err != nil {
		t.Fatal(err)
	}
	return []events.Version{last, events.NewClock(func() time.Time { return time.UnixMilli(1<<47 + 1) }).Next()}
}

// TestNode_NothingMadeUpMovesItsClock: what is stamped afterwards is of now, and stands after a restart.
func TestNode_NothingMadeUpMovesItsClock(t *testing.T) {
	for carrier, send := range map[string]func(*bench, events.Version){
		"put": func(b *bench, v events.Version) { b.want(b.put("l1", "x", v), events.StatusStored, "") },
		"install": func(b *bench, v events.Version) {
			b.want(b.one(events.OpUpdate, events.Request{Key: []byte("l1"), Value: []byte("x"), Version: v,
				Update: events.UpdateInstall}), events.StatusError, events.ErrClockAhead)
		},
		"info": func(b *bench, v events.Version) {
			info := newBench(b.t, "mac", cluster(2, 1)).Info()
			info.Clean, info.Newest = false, v
			if err := b.HandlePeerInfo(info, events.PathNATS); err != nil {
				b.t.Error(err)
			}
		},
	} {
		b := newBench(t, "linux", cluster(2, 1))
		for _, v := range madeUp(t) {
			send(b, v)
			a := b.put("l2", "x", events.Version{})
			if b.want(a, events.StatusStored, ""); a.Version.Time().After(b.now) {
				t.Errorf("%s of %s: the next version is %s", carrier, v, a.Version)
			}
			b.restart("linux", cluster(2, 1))
		}
	}
}

// TestNode_ItsClockWasWrong by an hour, or by decades, and was set right: nothing waits for it, and what is written
// stands above what was there, also after restarts.
func TestNode_ItsClockWasWrong(t *testing.T) {
	for _, off := range []time.Duration{time.Hour, 73 * 365 * 24 * time.Hour, -50 * 365 * 24 * time.Hour} {
		b := newBench(t, "linux", cluster(1, 1))
		right := b.now
		b.now = b.now.Add(off)
		for _, k := range []string{"l1", "l2", "l3", "l4"} {
			b.put(k, "1", events.Version{})
		}
		before := b.one(events.OpGet, key("l1")).Version
		b.now = right
		b.restart("linux", cluster(1, 1))
		b.want(b.put("l1", "2", b.stampedAt(0)), events.StatusStored, "")
		b.want(b.one(events.OpUpdate, events.Request{Key: []byte("l2"), Value: []byte("1"), Update: events.UpdateAdd}),
			events.StatusStored, "")
		b.want(b.one(events.OpUpdate, events.Request{Key: []byte("l3"), Other: []byte("l4"), Update: events.UpdateRename}),
			events.StatusStored, "")
		b.want(b.one(events.OpDelete, key("l2")), events.StatusDeleted, "")
		b.restart("linux", cluster(1, 1))
		for k, want := range map[string]events.Status{"l1": events.StatusFound, "l2": events.StatusDeleted,
			"l3": events.StatusDeleted, "l4": events.StatusFound} {
			a := b.one(events.OpGet, key(k))
			b.want(a, want, "")
			if a.Version.Compare(before) <= 0 {
				t.Errorf("off by %v: %s stands as %s, not later than %s", off, k, a.Version, before)
			}
		}
		if got := b.one(events.OpGet, key("l1")); string(got.Value) != "2" {
			t.Errorf("off by %v: l1 is %q", off, got.Value)
		}
	}
}

// TestNode_TheLastVersionOfAll stands for good, and that is said: a version behind
// it would wrap to the oldest of all.
func TestNode_TheLastVersionOfAll(t *testing.T) {
	b := newBench(t, "linux", cluster(1, 1))
	poisoned := events.Record{Key: []byte("l1"), Value: []byte("1"), Version: madeUp(t)[0]}
	done := make(chan error, 1)
	decide := func(events.Record) (events.Record, bool) { return poisoned, true }
	b.store.Apply([]events.Change{{Key: poisoned.Key, Decide: decide}},
		func(err error) { done <- err })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	b.restart("linux", cluster(1, 1))
	b.want(b.put("l2", "x", events.Version{}), events.StatusStored, "")
	b.want(b.put("l1", "x", events.Version{}), events.StatusError, events.ErrClockAhead)
	b.want(b.one(events.OpDelete, key("l1")), events.StatusError, events.ErrClockAhead)
	b.want(b.one(events.OpUpdate, events.Request{Key: []byte("l1"), Other: []byte("l2"), Update: events.UpdateRename}),
		events.StatusError, events.ErrClockAhead)
	b.want(b.one(events.OpUpdate, events.Request{Key: []byte("l1"), Value: []byte("1"), Update: events.UpdateAdd}),
		events.StatusError, events.ErrClockAhead)
	if got := b.one(events.OpGet, key("l1")); string(got.Value) != "1" {
		t.Errorf("l1 is %q", got.Value)
	}
	if got := b.one(events.OpGet, key("l2")); string(got.Value) != "x" {
		t.Errorf("l2 is %q", got.Value)
	}
}

// TestNode_HearsMembersOnly: names that are made up must not fill the memory, nor
// count as nodes that may hold keys.
func TestNode_HearsMembersOnly(t *testing.T) {
	b := newBench(t, "linux", cluster(2, 1))
	info := newBench(t, "mac", cluster(2, 1)).Info()
	info.Node, info.Clean, info.Newest = "toaster", false, b.stampedAt(time.Hour)
	if err := b.HandlePeerInfo(info, events.PathNATS); err != nil {
		t.Error(err)
	}
	if a := b.put("l1", "x", events.Version{}); a.Version.Compare(info.Newest) > 0 {
		t.Errorf("a node that nobody knows has moved the clock to %s", a.Version)
	}
}
