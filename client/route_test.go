package client_test

import (
	"errors"
	"fmt"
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

// Whomever requests are sent to, the outcomes are the same, for callers who share messages as well.
func TestClient_Routes(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	for _, copies := range []events.Copies{1, 2, 3, events.EveryMatch} {
		t.Run(fmt.Sprint("copies = ", copies), func(t *testing.T) {
			t.Parallel()
			c := newClusterOver(t, example(1, copies))
			for _, route := range []client.Route{client.RouteAddressed, client.RouteBroadcast} {
				useRoute(t, c, route, needs.Many(5))
			}
		})
	}
}

// useRoute has many callers of one client use some keys each.
func useRoute(t *testing.T, c *cluster, route client.Route, keys int) {
	cl := c.client(func(o *client.Options) { o.Route = route })
	c.eachUp(cl)
	heard, err := c.connect().SubscribeSync("dht.put")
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
	if n, _, err := heard.Pending(); err != nil || (n > 0) != (route == client.RouteBroadcast) {
		t.Errorf("%s: everybody hears %d puts, %v", route, n, err)
	}
}

// The many puts of a load go to the owners alone, also where a single one is for everybody to hear.
func TestClient_LoadAsksOwners(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := newClusterOver(t, example(1, 1))
	cl := c.client()
	c.eachUp(cl)
	heard, err := c.connect().SubscribeSync("dht.put")
	if err != nil {
		t.Fatal(err)
	}
	all := c.client(func(o *client.Options) { o.Route = client.RouteBroadcast })
	for err = nats.ErrTimeout; errors.Is(err, nats.ErrTimeout); { // until the servers know who listens
		if _, err := all.Put(t.Context(), []byte("one"), nil); err != nil {
			t.Fatal(err)
		}
		_, err = heard.NextMsg(time.Second)
	}
	if err != nil {
		t.Fatal(err)
	}
	const many = 500
	if n, err := cl.Load(t.Context(), numbered(many, nil), func() {}); err != nil || n != many {
		t.Fatalf("%d of %d are loaded, %v", n, many, err)
	}
	if n, _, err := heard.Pending(); err != nil || n > 0 {
		t.Errorf("everybody hears %d messages, %v", n, err)
	}
}

// While the cluster map changes an owner names others that may know something newer. They are asked as soon as it
// has answered: nobody else was asked, and so nothing more will come.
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
					t.Errorf("copies = %s: %v", copies, err)
				}
				if copies > 1 { // nobody coordinates here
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
				t.Errorf("copies = %s: it took %v, and nobody was slow", copies, took)
			}
		})
	}
}

// useKey does with a key what can be done, and looks at each outcome.
func useKey(t *testing.T, cl *client.Client, key []byte) {
	ctx := t.Context()
	if _, err := cl.Get(ctx, key); !errors.Is(err, events.ErrNotFound) {
		t.Errorf("get %s before it is there: %v", key, err)
	}
	put, err := cl.Put(ctx, key, key)
	if err != nil {
		t.Errorf("put %s: %v", key, err)
		return
	}
	if got, err := cl.Get(ctx, key); err != nil || string(got.Value) != string(key) || got.Version != put.Version {
		t.Errorf("get %s: %q, %s, %v; put was %s", key, got.Value, got.Version, err, put.Version)
	}
	if got, err := cl.Delete(ctx, key); err != nil || got.Status != events.StatusDeleted {
		t.Errorf("delete %s: %s, %v", key, got.Status, err)
	}
	if _, err := cl.Get(ctx, key); !errors.Is(err, events.ErrNotFound) {
		t.Errorf("get %s when it is deleted: %v", key, err)
	}
}
