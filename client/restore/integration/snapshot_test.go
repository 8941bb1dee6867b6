package integration_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"testing"

	"dht/client"
	"dht/client/dhttest"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// fillForSnapshot stores enough for a snapshot to yield its first item long before it has listed its last key. It
// returns what it has stored.
func (f *fixture) fillForSnapshot() map[string]string {
	want := map[string]string{}
	for i := range 6 {
		want[fmt.Sprint("a/", i)] = strings.Repeat("v", 1_000_000)
	}
	for i := range 12_000 {
		want[fmt.Sprint("m/", i)] = "v"
	}
	for _, key := range []string{"z/moved", "z/changed", "z/deleted"} {
		want[key] = "old"
	}

	var puts sync.WaitGroup
	keys := make(chan string)
	for range 64 {
		puts.Go(func() {
			for key := range keys {
				// No copy must arrive later, because its key would count as touched.
				_, err := f.c.Put(f.Context(), []byte(key), []byte(want[key]), client.Level(events.LevelAll))
				if err != nil {
					f.Error(err)
				}
			}
		})
	}
	for key := range want {
		keys <- key
	}
	close(keys)
	puts.Wait()
	return want
}

// snapshot returns a snapshot of all keys, and why it is not of one moment. It calls meanwhile with each key.
func (f *fixture) snapshot(meanwhile func(count int, key string)) (got map[string]string, degraded error) {
	got = map[string]string{}
	for item, err := range f.c.Snapshot(f.Context(), nil, func(cause error) { degraded = cause }) {
		f.check(nil, err)
		if _, seen := got[string(item.Key)]; seen || item.Node == "" {
			f.Errorf("%s is repeated, or lacks its node", item.Key)
		}
		got[string(item.Key)] = string(item.Value)
		meanwhile(len(got), string(item.Key))
	}
	return got, degraded
}

// changeBothEnds changes keys that the snapshot has yet to read, and first, which it has yielded.
func (f *fixture) changeBothEnds(first string) {
	f.put(first, "new")
	f.put("0/moved", "old")
	f.delete("z/moved")
	f.put("z/changed", "new")
	f.delete("z/deleted")
	f.put("z/created", "new")
}

func (f *fixture) checkSame(got, want map[string]string) {
	f.Helper()
	for key := range maps.Keys(got) {
		if got[key] != want[key] {
			f.Errorf("%s is %.10q, want %.10q", key, got[key], want[key])
		}
	}
	if len(got) != len(want) {
		f.Errorf("got %d keys, want %d", len(got), len(want))
	}
}

func TestSnapshot_HasOneMoment(t *testing.T) {
	for _, copies := range []int{1, 3} {
		f := start(t, copies)
		want := f.fillForSnapshot()
		got, degraded := f.snapshot(func(count int, key string) {
			if count == 1 {
				f.changeBothEnds(key)
			}
		})

		f.check(nil, degraded)
		f.checkSame(got, want)
	}
}

func TestSnapshot_OutlastsASpareOwner(t *testing.T) {
	f := start(t, 3)
	want := f.fillForSnapshot()
	f.Nodes[2].Stop()

	got, degraded := f.snapshot(func(count int, _ string) {
		if count == 1 {
			f.delete("z/deleted")
		}
	})

	f.check(nil, degraded)
	f.checkSame(got, want)
}

// If history fails at the end, the keys that were written meanwhile have their current values.
func TestSnapshot_LosesHistoryMidway(t *testing.T) {
	f := start(t, 3)
	want := f.fillForSnapshot()
	want["z/changed"] = "new"
	delete(want, "z/deleted")

	failures := 0
	restart := func(error) {
		failures++
		f.Nodes[1].Start()
		f.Nodes[2].Start()
		needs.Eventually(t, func() error {
			_, err := f.c.Get(f.Context(), []byte("z/changed"), client.Level(events.LevelAll))
			return err
		})
	}

	got := map[string]string{}
	for item, err := range f.c.Snapshot(f.Context(), nil, restart) {
		f.check(nil, err)
		got[string(item.Key)] += string(item.Value) // a repeated key shows as a wrong value
		switch len(got) {
		case 1:
			f.put("z/changed", "new")
			f.delete("z/deleted")
		case len(want) - 1: // only the touched keys are left
			f.Nodes[1].Stop()
			f.Nodes[2].Stop()
		}
	}

	f.checkSame(got, want)
	if failures != 1 {
		t.Errorf("the caller was told of %d failures, want 1", failures)
	}
}

// A dump that rescues a broken cluster has all keys of the nodes that are left.
func TestSnapshot_OwnerIsDown(t *testing.T) {
	f := start(t, 1)
	want := f.fillForSnapshot()
	for item, err := range f.c.Dump(f.Context(), f.Nodes[2].Name, nil) {
		f.check(nil, err)
		delete(want, string(item.Key))
	}
	f.Nodes[2].Stop()

	got := map[string]string{}
	var degraded, failure error
	for item, err := range f.c.Snapshot(f.Context(), nil, func(cause error) { degraded = cause }) {
		if err != nil {
			failure = err
		} else {
			got[string(item.Key)] += string(item.Value)
		}
	}

	f.checkSame(got, want)
	if !errors.Is(degraded, events.ErrOwnerOffline) || !errors.Is(failure, events.ErrOwnerOffline) {
		t.Errorf("got the cause %v and the error %v, want ErrOwnerOffline twice", degraded, failure)
	}
}

func TestSnapshot_WithoutHistory(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	f := &fixture{T: t, Cluster: dhttest.NewCluster(t, 1)}
	f.c = f.Client()
	f.put("k", "v")

	got, degraded := f.snapshot(func(int, string) {})
	if !errors.Is(degraded, client.ErrNoHistory) {
		t.Errorf("got the cause %v, want ErrNoHistory", degraded)
	}
	f.checkSame(got, map[string]string{"k": "v"})
}

func TestSnapshot_DuringTransfers(t *testing.T) {
	f := start(t, 3)
	for i := range accounts {
		f.put(fmt.Sprint("bank/", i), "100")
	}

	ctx, stop := context.WithCancel(t.Context())
	var tellers sync.WaitGroup
	defer tellers.Wait()
	defer stop()
	for _, n := range f.Nodes {
		tellers.Go(func() {
			if err := transfer(ctx, n.Redis); err != nil {
				t.Error(err)
			}
		})
	}

	for states := map[string]bool{}; len(states) < *dumpCount; {
		balances, degraded := f.snapshot(func(int, string) {})
		total := 0
		for _, balance := range balances {
			n, _ := strconv.Atoi(balance)
			total += n
		}
		if total != 100*accounts || degraded != nil {
			t.Fatalf("after %d states, the total is %d: %v", len(states), total, degraded)
		}
		states[fmt.Sprint(balances)] = true
	}
}
