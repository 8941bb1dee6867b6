package client_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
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

func TestClient_DumpHasAKeyOnWhichNoOwnersAgree(t *testing.T) {
	t.Parallel()
	c := newOverTCP(t, example(1, 3))
	clock := events.NewClock(func() time.Time { return time.Now().Add(time.Second) })
	for _, name := range []string{"linux", "mac", "android"} {
		r := events.Request{Key: []byte("k"), Value: []byte(name), Version: clock.Next()}
		status := make(chan events.Status, 1)
		c.Nodes[name].Do(events.OpAccept, []events.Request{r}, func(a []events.Answer) { status <- a[0].Status })
		if got := <-status; got != events.StatusStored {
			t.Fatalf("%s answers %s", name, got)
		}
	}

	got, errs := dumpOf(t, c.client("linux", client.Options{Timeout: time.Minute}), "")
	if errs != nil || (got["k"] != "mac" && got["k"] != "android") {
		t.Errorf("the dump has %q and the errors %v, want the newer value of some majority", got, errs)
	}
}

func TestClient_DumpSurvivesANodeThatFailsAfterTheListing(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	c := newCluster(t, example(1, 3))
	cl := c.client()
	c.awaitReady(cl)
	const keys = 3000
	items := func(yield func(client.Item, error) bool) {
		for i := 0; i < keys && yield(client.Item{Key: fmt.Append(nil, "k", i)}, nil); i++ {
		}
	}
	if _, err := cl.Load(t.Context(), items, func() {}); err != nil {
		t.Fatal(err)
	}

	dumped := map[string]bool{}
	for item, err := range cl.Dump(t.Context(), "", nil) {
		if err != nil {
			t.Fatal(err)
		}
		if len(dumped) == 0 {
			c.kill("android")
		}
		dumped[string(item.Key)] = true
	}
	if len(dumped) != keys {
		t.Errorf("the dump has %d of %d keys", len(dumped), keys)
	}
}

// A dump that nobody reads must not fill the memory.
func TestClient_DumpFetchesLittleAhead(t *testing.T) {
	t.Parallel()
	for keys, size := range map[int]int{3000: 1, 20: 200 << 10} {
		synctest.Test(t, func(t *testing.T) {
			bus := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1))}
			cl := newBroadcaster(t, bus, client.Options{})
			for i := range keys {
				if _, err := cl.Put(t.Context(), fmt.Append(nil, "l", i), make([]byte, size)); err != nil {
					t.Fatal(err)
				}
			}

			var fetches atomic.Int32
			bus.setForge(func(op events.Op, _ string) []string {
				if op == events.OpGet {
					fetches.Add(1)
				}
				return nil
			})
			for _, node := range []string{"", "linux"} {
				fetches.Store(0)
				for range cl.Dump(t.Context(), node, nil) {
					synctest.Wait()
					break
				}
				if n := fetches.Load(); n < 1 || n > 4 {
					t.Errorf("values of %d bytes: the first item of %q has caused %d fetches", size, node, n)
				}
			}
		})
	}
}

// dumpOf returns the values and the errors of a dump.
func dumpOf(t *testing.T, cl *client.Client, node string) (values map[string]string, errs []error) {
	values = map[string]string{}
	for item, err := range cl.Dump(t.Context(), node, nil) {
		if err != nil {
			errs = append(errs, err)
		} else {
			values[string(item.Key)] = string(item.Value)
		}
	}
	return values, errs
}

func TestClient_DumpHasEveryPage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cl := newBroadcaster(t, &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1))}, client.Options{})
		all, ofLinux := map[string]string{"m1": "on mac"}, map[string]string{}
		for i := range 1100 {
			ofLinux[fmt.Sprint("l", i)] = fmt.Sprint(i)
		}
		maps.Copy(all, ofLinux)
		for key, value := range all {
			if _, err := cl.Put(t.Context(), []byte(key), []byte(value)); err != nil {
				t.Fatal(err)
			}
		}

		for node, want := range map[string]map[string]string{"": all, "linux": ofLinux} {
			if got, errs := dumpOf(t, cl, node); !maps.Equal(got, want) || errs != nil {
				t.Errorf("the dump of %q has %d of %d keys, and the errors %v", node, len(got), len(want), errs)
			}
		}
	})
}

// The owner lists a key, and then answers the first get of it in another way. A backup must not silently lack the key,
// nor have a value that nobody stored.
func TestClient_DumpOfAKeyThatCannotBeFetched(t *testing.T) {
	t.Parallel()
	stored := map[string]string{"l1": "v"}
	moving := events.Answer{Status: events.StatusFound, Value: []byte("old"), Owner: 1, AlsoAsk: []string{"mac"}}
	for name, tt := range map[string]struct {
		answer events.Answer
		want   map[string]string
		errors int // if there are any, all gets have the answer, and not only the first
	}{
		"deleted":       {events.Answer{Status: events.StatusDeleted, Owner: 1}, nil, 0},
		"absent":        {events.Answer{Status: events.StatusAbsent, Owner: 1}, nil, 0},
		"damaged":       {events.Answer{Status: events.StatusError, Code: events.ErrCorrupt}, nil, 1},
		"damaged once":  {events.Answer{Status: events.StatusError, Code: events.ErrCorrupt}, stored, 0},
		"moved away":    {events.Answer{Status: events.StatusNotStored}, stored, 0},
		"not moved yet": {events.Answer{Status: events.StatusAbsent, Owner: 1, AlsoAsk: []string{"mac"}}, stored, 0},
		"locked":        {events.Answer{Status: events.StatusError, Code: events.ErrBusy}, stored, 0},
		"moving here":   {moving, stored, 0},
		"a former copy": {events.Answer{Status: events.StatusFound, Value: []byte("old")}, stored, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			bus := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1))}
			cl := newBroadcaster(t, bus, client.Options{})
			if _, err := cl.Put(t.Context(), []byte("l1"), []byte("v")); err != nil {
				t.Fatal(err)
			}

			tt.answer.Node = "linux"
			var answered atomic.Bool
			bus.setForge(func(op events.Op, _ string) []string {
				if op != events.OpGet || answered.Swap(tt.errors == 0) {
					return nil
				}
				return []string{string(events.AppendAnswers(nil, tt.answer))}
			})
			if got, errs := dumpOf(t, cl, ""); !maps.Equal(got, tt.want) || len(errs) != tt.errors {
				t.Errorf("%s: the dump has %q, and the errors %v", name, got, errs)
			}
		})
	}
}

// A dump that rescues the keys of a broken cluster keeps a value that no get can confirm, and fails.
func TestClient_DumpKeepsAValueThatMayBeOutdated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		bus := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1)), silent: "mac"}
		cl := newBroadcaster(t, bus, client.Options{})
		if _, err := cl.Put(t.Context(), []byte("l1"), []byte("v")); err != nil {
			t.Fatal(err)
		}

		moving := events.Answer{Node: "linux", Status: events.StatusFound, Value: []byte("v"),
			Owner: 1, AlsoAsk: []string{"mac"}}
		bus.setForge(func(op events.Op, _ string) []string {
			if op != events.OpGet {
				return nil
			}
			return []string{string(events.AppendAnswers(nil, moving))}
		})

		var values []string
		var failed error
		for item, err := range cl.Dump(t.Context(), "", []byte("l")) {
			failed = errors.Join(failed, err)
			if err == nil {
				values = append(values, string(item.Value))
			}
		}
		if !slices.Equal(values, []string{"v"}) || !errors.Is(failed, events.ErrOwnerOffline) {
			t.Errorf("the dump has %q and the error %v, want the value and owner-offline", values, failed)
		}
	})
}

// An empty dump without an error would replace the last backup.
func TestClient_DumpReportsAnOwnerThatIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		bus := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1)), silent: "linux"}
		cl := newBroadcaster(t, bus, client.Options{})
		for _, node := range []string{"", "linux"} {
			if _, errs := dumpOf(t, cl, node); errs == nil {
				t.Errorf("the dump of %q has no error", node)
			}
		}

		closed := newBroadcaster(t, bus, client.Options{})
		closed.Close()
		if _, errs := dumpOf(t, closed, ""); errs == nil {
			t.Error("a dump that has reached no node has no error")
		}
	})
}
