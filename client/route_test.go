package client_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
)

// Both routes give the same results, also for callers that share messages.
func TestClient_Routes(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for _, copies := range []events.Copies{1, 2, 3, events.EveryMatch} {
		t.Run(fmt.Sprint("copies = ", copies), func(t *testing.T) {
			t.Parallel()
			c := newClusterWithTCP(t, example(1, copies))
			for _, route := range []client.Route{client.RouteAddressed, client.RouteBroadcast} {
				useRoute(t, c, route, needs.Many(5))
			}
		})
	}
}

// useRoute exercises keys from many concurrent callers of one client.
func useRoute(t *testing.T, c *cluster, route client.Route, keys int) {
	cl := c.client(func(o *client.Options) { o.Route = route })
	c.awaitReady(cl)
	broadcasts, err := c.connect().SubscribeSync("dht.put")
	if err != nil {
		t.Fatal(err)
	}
	var wait sync.WaitGroup
	for caller := range 20 { // more would overload nodes under the race detector, and make them time out
		wait.Go(func() {
			for i := range keys {
				useKey(t, cl, fmt.Appendf(nil, "%s %d", route, keys*caller+i))
			}
		})
	}
	wait.Wait()
	if n, _, err := broadcasts.Pending(); err != nil || (n > 0) != (route == client.RouteBroadcast) {
		t.Errorf("%s: %d puts were broadcast, %v", route, n, err)
	}
}

// A load sends its puts directly to the owners, even where a single put would be broadcast.
func TestClient_LoadAddressesOwners(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterWithTCP(t, example(1, 1))
	cl := c.client()
	c.awaitReady(cl)
	broadcasts, err := c.connect().SubscribeSync("dht.put")
	if err != nil {
		t.Fatal(err)
	}
	all := c.client(func(o *client.Options) { o.Route = client.RouteBroadcast })
	for err = nats.ErrTimeout; errors.Is(err, nats.ErrTimeout); { // until the subscription has propagated
		if _, err := all.Put(t.Context(), []byte("one"), nil); err != nil {
			t.Fatal(err)
		}
		_, err = broadcasts.NextMsg(time.Second)
	}
	if err != nil {
		t.Fatal(err)
	}
	const many = 500
	if n, err := cl.Load(t.Context(), numbered(many, nil), func() {}); err != nil || n != many {
		t.Fatalf("%d of %d are loaded, %v", n, many, err)
	}
	if n, _, err := broadcasts.Pending(); err != nil || n > 0 {
		t.Errorf("%d messages were broadcast, %v; want none", n, err)
	}
}

// While the map changes, an owner names earlier owners that may have a newer value. The client queries them at once:
// the request was not broadcast, so there are no other answers to wait for.
func TestClient_AddressedWhileTheMapChanges(t *testing.T) {
	for _, copies := range []events.Copies{1, 3, events.EveryMatch} {
		synctest.Test(t, func(t *testing.T) {
			bus := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(2, copies))}
			cl := client.New(bus, client.Options{Route: client.RouteAddressed})
			defer cl.Close()
			if _, err := cl.Map(t.Context()); err != nil {
				t.Fatal(err)
			}
			begun := time.Now()
			for i := range 3 {
				if _, err := cl.Get(t.Context(), fmt.Append(nil, "absent ", i)); !errors.Is(err, events.ErrNotFound) {
					t.Errorf("copies = %s: %v, want not-found", copies, err)
				}
				if copies > 1 { // this transport has no coordinators
					continue
				}
				key := fmt.Append(nil, "key ", i)
				if _, err := cl.Put(t.Context(), key, key); err != nil {
					t.Errorf("copies = %s: put: %v", copies, err)
				}
				if got, err := cl.Get(t.Context(), key); err != nil || string(got.Value) != string(key) {
					t.Errorf("copies = %s: %q, %v", copies, got.Value, err)
				}
			}
			if took := time.Since(begun); took > 0 {
				t.Errorf("copies = %s: took %v, want no waiting", copies, took)
			}
		})
	}
}

// useKey gets, puts and deletes a key, and checks each result.
func useKey(t *testing.T, cl *client.Client, key []byte) {
	ctx := t.Context()
	if _, err := cl.Get(ctx, key); !errors.Is(err, events.ErrNotFound) {
		t.Errorf("get %s before the put: %v, want not-found", key, err)
	}
	put, err := cl.Put(ctx, key, key)
	if err != nil {
		t.Errorf("put %s: %v", key, err)
		return
	}
	if got, err := cl.Get(ctx, key); err != nil || string(got.Value) != string(key) || !hasVersionOf(t, cl, got, put) {
		t.Errorf("get %s: %q, %s, %v; put was %s", key, got.Value, got.Version, err, put.Version)
	}
	if got, err := cl.Delete(ctx, key); err != nil || got.Status != events.StatusDeleted {
		t.Errorf("delete %s: %s, %v; want deleted", key, got.Status, err)
	}
	if _, err := cl.Get(ctx, key); !errors.Is(err, events.ErrNotFound) {
		t.Errorf("get %s after the delete: %v, want not-found", key, err)
	}
}

// hasVersionOf reports whether a get has returned the version that put has written.
//
// At every-match each owner chooses its own version, and put reports the newest. A get does not wait long for a slow
// owner, so on a busy machine it may return another owner's version; see TestDo_EveryMatchVersions in package
// coordinator. That owner must then hold it, and a get that waits for all owners must return the version of put.
func hasVersionOf(t *testing.T, cl *client.Client, got, put client.Result) bool {
	if got.Version == put.Version {
		return true
	}
	m, err := cl.Map(t.Context())
	if err != nil || m.Copies() != events.EveryMatch || got.Version.Compare(put.Version) > 0 {
		return false
	}

	all, err := cl.Get(t.Context(), put.Key, client.AllAnswers())
	if err != nil {
		t.Errorf("get %s from all owners: %v", put.Key, err)
		return false
	}
	isSource := func(a events.Answer) bool { return a.Node == got.Node && a.Version == got.Version }
	return all.Version == put.Version && slices.ContainsFunc(all.Answers(), isSource)
}
