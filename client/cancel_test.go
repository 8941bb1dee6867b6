package client_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
)

// TestClient_CancelledBeforeRequest checks that nothing is sent if the caller's context is already done.
func TestClient_CancelledBeforeRequest(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t, example(1, 1))
	overBus := c.client()
	c.awaitReady(overBus)
	conn, err := nats.Connect(c.urls()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	received := make(chan string, 100)
	for _, subject := range []string{"dht.*", "dht.node.>"} { // excludes traffic between nodes
		if _, err := conn.Subscribe(subject, func(m *nats.Msg) {
			if bytes.Contains(m.Data, []byte("gone")) || strings.HasSuffix(m.Subject, ".put") {
				received <- m.Subject + " " + string(m.Data)
			}
		}); err != nil {
			t.Fatal(err)
		}
	}
	if err := conn.Flush(); err != nil {
		t.Fatal(err)
	}
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	expired, cancel := context.WithDeadline(t.Context(), time.Now().Add(-time.Second))
	defer cancel()
	caused, cancelWithCause := context.WithCancelCause(t.Context())
	cancelWithCause(errors.New("the caller's reason"))
	for _, ctx := range []context.Context{cancelled, expired, caused} {
		eachCall(ctx, overBus, func(call string, err error) {
			if !errors.Is(err, ctx.Err()) || errors.Is(err, events.ErrOwnerOffline) || errors.Is(err, events.ErrUnknown) {
				t.Errorf("%s with a done context: %v, want %v", call, err, ctx.Err())
			}
		})
	}
	c.put(overBus, "k", "v") // anything sent earlier has arrived by now
	for len(received) > 0 {  // a node may have forwarded it
		if message := <-received; strings.Contains(message, "gone") {
			t.Errorf("a cancelled request was sent: %s", message)
		}
	}
}

// eachCall calls every request method of the client.
func eachCall(ctx context.Context, cl *client.Client, check func(call string, err error)) {
	key := []byte("gone")
	_, err := cl.Put(ctx, key, nil)
	check("Put", err)
	_, err = cl.Get(ctx, key)
	check("Get", err)
	_, err = cl.Delete(ctx, key)
	check("Delete", err)
	_, err = cl.Explain(ctx, key)
	check("Explain", err)
	_, err = cl.Status(ctx)
	check("Status", err)
	_, err = cl.Map(ctx)
	check("Map", err)
	_, err = cl.Page(ctx, client.Listing{})
	check("Page", err)
	_, err = cl.Scatter(ctx, 3, func() {})
	check("Scatter", err)
	_, err = cl.ReadBack(ctx, [][]byte{key, key}, func() {})
	check("ReadBack", err)
	_, err = cl.Load(ctx, func(yield func(client.Item, error) bool) { yield(client.Item{Key: key}, nil) }, func() {})
	check("Load", err)
	if _, err = cl.Watch(ctx, nil); !errors.Is(err, client.ErrNoBus) {
		check("Watch", err)
	}
	for node, call := range map[string]string{"": "of all", "linux": "of linux"} {
		for _, err = range cl.Keys(ctx, node, nil) {
			check("Keys "+call, err)
		}
		for _, err = range cl.Dump(ctx, node, nil) {
			check("Dump "+call, err)
		}
	}
}

// TestTCP_CancelledBeforeRequest is the same over TCP: the put is not executed.
func TestTCP_CancelledBeforeRequest(t *testing.T) {
	t.Parallel()
	c := newOverTCP(t, nodetest.Three(1, 1))
	cl := c.client("mac", client.Options{})
	if _, err := cl.Get(t.Context(), []byte("gone")); !errors.Is(err, events.ErrNotFound) {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	eachCall(ctx, cl, func(call string, err error) {
		if !errors.Is(err, context.Canceled) || errors.Is(err, events.ErrOwnerOffline) || errors.Is(err, events.ErrUnknown) {
			t.Errorf("%s with a done context: %v, want context.Canceled", call, err)
		}
	})
	if got, err := cl.Get(t.Context(), []byte("gone")); !errors.Is(err, events.ErrNotFound) {
		t.Errorf("got %+v, %v; want not-found", got, err)
	}
	if _, err := client.ConnectTCP(ctx, c.peers["mac"], client.Options{}); !errors.Is(err, context.Canceled) {
		t.Errorf("ConnectTCP: %v, want context.Canceled", err)
	}
}

// TestClient_CancelledDuringRequest cancels the context after the request is sent. The outcome of a write is unknown,
// and a read reports only the cancellation.
func TestClient_CancelledDuringRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cause := errors.New("the user went home")
		for _, op := range []events.Op{events.OpPut, events.OpDelete, events.OpGet, events.OpKeys} {
			p := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1))}
			fill(t, newBroadcaster(t, p, client.Options{}))
			p.silent = "linux"
			ctx, cancel := context.WithCancelCause(t.Context())
			p.forge = func(sentOp events.Op, _ string) []string {
				if sentOp == op {
					cancel(cause)
				}
				return nil
			}
			cl := newBroadcaster(t, p, client.Options{Timeout: time.Minute})
			if _, err := cl.Map(ctx); err != nil {
				t.Fatal(err)
			}
			failures := 0
			checkCancelled := func(call string, err error) {
				t.Helper()
				if failures++; !errors.Is(err, context.Canceled) || !errors.Is(err, cause) ||
					errors.Is(err, events.ErrOwnerOffline) {
					t.Errorf("%s: %v, want the cancellation and its cause", call, err)
				}
				if errors.Is(err, events.ErrUnknown) != (call == "put" || call == "delete") {
					t.Errorf("%s: %v; want unknown for writes only", call, err)
				}
			}
			switch op {
			case events.OpPut:
				_, err := cl.Put(ctx, []byte("l1"), nil)
				checkCancelled("put", err)
			case events.OpDelete:
				_, err := cl.Delete(ctx, []byte("l1"))
				checkCancelled("delete", err)
			case events.OpGet:
				_, err := cl.Get(ctx, []byte("l1"))
				checkCancelled("get", err)
			case events.OpKeys:
				for _, err := range cl.Keys(ctx, "", nil) {
					checkCancelled("keys", err)
				}
			}
			if failures != 1 {
				t.Errorf("%s failed %d times, want 1", op, failures)
			}
			cancel(nil)
		}
	})
}

// TestClient_DeadlineOfTheCaller sets a deadline shorter than the client's timeout. The error reports both the deadline
// and the unresponsive owner.
func TestClient_DeadlineOfTheCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1)), silent: "linux"}
		cl := newBroadcaster(t, p, client.Options{Timeout: time.Minute})
		for code, request := range map[events.Code]func(context.Context) error{
			events.ErrOwnerOffline: func(ctx context.Context) error { _, err := cl.Get(ctx, []byte("l1")); return err },
			events.ErrUnknown:      func(ctx context.Context) error { _, err := cl.Put(ctx, []byte("l1"), nil); return err },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			if err := request(ctx); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, code) {
				t.Errorf("got %v, want %s and DeadlineExceeded", err, code)
			}
			cancel()
		}
	})
}
