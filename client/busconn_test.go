package client_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"

	"dht/client"
)

// Over the bus callers share messages, and nobody waits for another one's owner.
func TestClient_AddressedShareMessages(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	cl := c.client(func(o *client.Options) { o.Route = client.RouteAddressed })
	c.eachUp(cl)
	var messages atomic.Int64
	observer := c.connect()
	if _, err := observer.Subscribe("dht.node.*.get", func(*nats.Msg) { messages.Add(1) }); err != nil {
		t.Fatal(err)
	}
	if err := observer.Flush(); err != nil {
		t.Fatal(err)
	}
	c.put(cl, "shared", "v")
	const callers, each = 64, 20
	var asking sync.WaitGroup
	for i := range callers {
		asking.Go(func() {
			for range each {
				if got, err := cl.Get(t.Context(), []byte("shared")); err != nil || string(got.Value) != "v" {
					t.Errorf("caller %d: %q, %v", i, got.Value, err)
					return
				}
			}
		})
	}
	asking.Wait()
	if n := messages.Load(); n > callers*each/2 {
		t.Errorf("%d requests took %d messages", callers*each, n)
	}
	if _, err := cl.Get(t.Context(), fmt.Append(nil, "absent")); err == nil {
		t.Error("an absent key is found")
	}
}
