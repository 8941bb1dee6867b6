package client_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// A dump contains each key once, however many owners store it. It is complete as long as a majority is up.
func TestClient_DumpOfCopies(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	c := newCluster(t, example(1, 3))
	cl := c.client()
	c.awaitReady(cl)
	want := map[string]string{}
	for i := range 1200 { // more than a page
		want[fmt.Sprint("key-", i)] = fmt.Sprint("value ", i)
	}
	// A single load could time out on a very busy machine.
	for batch := range slices.Chunk(slices.Sorted(maps.Keys(want)), 50) {
		items := func(yield func(client.Item, error) bool) {
			for _, key := range batch {
				if !yield(client.Item{Key: []byte(key), Value: []byte(want[key])}, nil) {
					return
				}
			}
		}
		if _, err := cl.Load(t.Context(), items, func() {}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := cl.Delete(t.Context(), []byte("key-7")); err != nil {
		t.Fatal(err)
	}
	delete(want, "key-7")
	dump := func(down string) (failed error) {
		t.Helper()
		got := map[string]string{}
		for item, err := range cl.Dump(t.Context(), "", nil) {
			if err != nil {
				failed = errors.Join(failed, err)
				continue
			}
			key, value := string(item.Key), string(item.Value)
			if before, twice := got[key]; twice || want[key] != value {
				t.Errorf("with %s down, %q was dumped as %q, and earlier as %q", down, key, value, before)
			}
			got[key] = value
		}
		if len(got) != len(want) {
			t.Errorf("with %s down there are %d keys, want %d", down, len(got), len(want))
		}
		return failed
	}
	if err := dump("no node"); err != nil {
		t.Error(err)
	}
	c.kill("linux")
	if err := dump("linux"); err != nil {
		t.Error(err)
	}
	c.kill("mac")
	if err := dump("linux and mac"); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("without a majority: %v, want owner-offline", err)
	}
}

// An owner that has missed a delete still lists the key. A dump must not bring it back.
func TestClient_DumpOmitsAKeyThatOneOwnerStillHas(t *testing.T) {
	t.Parallel()
	c := newOverTCP(t, example(1, 3))
	cl := c.client("linux", client.Options{Timeout: time.Minute})
	clock := events.NewClock(func() time.Time { return time.Now().Add(time.Second) })
	value := events.Request{Key: []byte("k"), Value: []byte("v"), Version: clock.Next()}
	tombstone := events.Request{Key: []byte("k"), Deleted: true, Version: clock.Next()}
	for name, r := range map[string]events.Request{"linux": value, "mac": tombstone, "android": tombstone} {
		status := make(chan events.Status, 1)
		c.Nodes[name].Do(events.OpAccept, []events.Request{r}, func(a []events.Answer) { status <- a[0].Status })
		if got := <-status; got != events.StatusStored {
			t.Fatalf("%s answers %s", name, got)
		}
	}

	for item, err := range cl.Dump(t.Context(), "", nil) {
		t.Errorf("the dump has %+v, %v; want nothing", item, err)
	}
}
