package storetest

import (
	"bytes"
	"errors"
	"reflect"
	"sync"
	"testing"

	"dht/events"
)

// testReserve checks that Reserved returns the version of the last call of Reserve, even if that version is lower than
// an earlier one, or if calls overlap.
func testReserve(t *testing.T, h *Harness) {
	if v := h.Store.Reserved(); !v.IsZero() {
		t.Fatalf("an empty store has reserved %v", v)
	}
	earlier := h.Clock.Next()
	later := h.Clock.Next()
	for _, v := range []events.Version{later, earlier, earlier, later} {
		if err := h.Reserve(v); err != nil || h.Store.Reserved() != v {
			t.Fatalf("reserved %v, %v, want %v", h.Store.Reserved(), err, v)
		}
	}

	var group sync.WaitGroup
	calls := make([]int, 50)
	for i := range calls {
		group.Add(2)
		h.Store.Reserve(h.Clock.Next(), func(err error) {
			calls[i]++
			if err != nil || h.Store.Reserved() == later {
				t.Errorf("callback %d: Reserved() = %v, %v; want a new reservation", i, h.Store.Reserved(), err)
			}
			group.Done()
		})
		h.Store.Apply([]events.Change{appending(h, "k", "x")}, func(err error) {
			if err != nil {
				t.Errorf("concurrent Apply: %v", err)
			}
			group.Done()
		})
	}
	group.Wait()

	if err := h.Reserve(earlier); err != nil || h.Store.Reserved() != earlier {
		t.Fatalf("at last reserved %v, %v, want %v", h.Store.Reserved(), err, earlier)
	}
	for i, n := range calls {
		if n != 1 {
			t.Errorf("the callback of reservation %d was called %d times, want 1", i, n)
		}
	}
	if r, err := h.Store.Get([]byte("k")); err != nil || len(r.Value) != len(calls) || h.Store.Newest() != r.Version {
		t.Fatalf("%d of %d concurrent changes were applied, %v", len(r.Value), len(calls), err)
	}
}

// testFilled checks that a store is new until MarkFilled, regardless of writes.
func testFilled(t *testing.T, h *Harness) {
	h.Put("k", "v")
	if !h.Store.IsNew() {
		t.Fatal("IsNew() = false before MarkFilled")
	}
	for range 2 {
		if err := h.Store.MarkFilled(); err != nil || h.Store.IsNew() {
			t.Fatalf("MarkFilled = %v, IsNew() = %v; want nil and false", err, h.Store.IsNew())
		}
	}
	v := h.Clock.Next()
	if err := errors.Join(h.Reserve(v), h.Store.Close()); err != nil {
		t.Fatal(err)
	}
	if err := h.Store.MarkFilled(); !errors.Is(err, events.ErrStopped) {
		t.Fatalf("filled after close: %v, want %v", err, events.ErrStopped)
	}
	if err := h.Reserve(h.Clock.Next()); !errors.Is(err, events.ErrStopped) {
		t.Fatalf("reserve after close: %v, want %v", err, events.ErrStopped)
	}
	if h.Store.Reserved() != v || h.Store.IsNew() {
		t.Fatalf("after close: reserved %v, new %v, want %v, false", h.Store.Reserved(), h.Store.IsNew(), v)
	}
}

// testSetMaps checks that the pending map, the node's vote for the next cluster map, is kept until the current map
// changes.
func testSetMaps(t *testing.T, h *Harness) {
	mapID := func(epoch uint64) (events.MapID, events.Cluster) {
		return events.MapID{Epoch: epoch, Hash: epoch}, events.Cluster{Name: "three", Epoch: epoch}
	}
	// propose stores a pending map with version v, and returns the previous one. With a zero v it only reads.
	propose := func(v events.Version) (before events.Record) {
		done := make(chan error, 1)
		h.Store.UpdatePendingMap(func(current events.Record) (events.Record, bool) {
			before = current
			before.Value = bytes.Clone(current.Value)
			return events.Record{Version: v, Value: []byte(`{"epoch":9}`)}, !v.IsZero()
		}, func(err error) { done <- err })
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		return before
	}

	first, one := mapID(7)
	second, two := mapID(8)
	v := h.Clock.Next()
	for i, step := range []struct {
		m    events.MapID
		maps []events.Cluster
		kept bool // the earlier proposal survives
	}{
		{first, []events.Cluster{one}, false},
		{second, []events.Cluster{two, one}, false},
		{second, []events.Cluster{two}, true}, // the change is over
	} {
		if err := h.Store.SetMaps(step.m, step.maps); err != nil || !reflect.DeepEqual(h.Store.Maps(), step.maps) {
			t.Fatalf("step %d: the maps are %v, %v", i, h.Store.Maps(), err)
		}
		if got := propose(events.Version{}); (got.Version == v && string(got.Value) == `{"epoch":9}`) != step.kept {
			t.Fatalf("step %d: unexpected pending map %v", i, got)
		}
		propose(v)
	}
}
