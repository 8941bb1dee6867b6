package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
)

func TestClient_Lock(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	cl, key := newCluster(t, example(1, 3)).client(), []byte("lock")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	first, err := cl.Lock(ctx, key, client.LockOptions{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cl.Lock(ctx, key, client.LockOptions{Wait: -1}); !errors.Is(err, events.ErrConditionFailed) {
		t.Errorf("without waiting: %v, want a failed condition", err)
	}
	if _, err := cl.Lock(ctx, key, client.LockOptions{TTL: 15}); !errors.Is(err, events.ErrBadRequest) {
		t.Errorf("with a TTL of 15 ns: %v, want bad-request", err)
	}
	_, err = cl.Lock(ctx, key, client.LockOptions{Waiting: func(error) { cancel() }})
	if !errors.Is(err, context.Canceled) || first.Context().Err() != nil {
		t.Errorf("after canceling, the waiter has %v and the holder %v", err, first.Context().Err())
	}
	unlock := func(error) {
		if err := first.Unlock(t.Context()); err != nil || first.Context().Err() == nil {
			t.Fatalf("Unlock: %v, and the context has %v", err, first.Context().Err())
		}
	}
	second, err := cl.Lock(t.Context(), key, client.LockOptions{TTL: time.Hour, Waiting: unlock})
	if err != nil || second.Token().Compare(first.Token()) <= 0 {
		t.Fatalf("the next holder has no newer token: %v", err)
	}
	unlock(nil)
	if _, err := cl.Get(t.Context(), key); err != nil {
		t.Errorf("a repeated Unlock released the next holder's lock: %v", err)
	}
	cl.Close()
	if second.Context().Err() == nil {
		t.Error("the lock outlives its client")
	}
}

// A deferred Unlock often gets a context whose end is the reason for returning.
func TestLock_UnlockAfterTheContextHasEnded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // because Unlock tries for only two seconds
		cl := newBroadcaster(t, &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1))}, client.Options{})
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		expired, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()

		for name, contextOf := range map[string]func(*client.Lock) context.Context{
			"canceled":       func(*client.Lock) context.Context { return canceled },
			"expired":        func(*client.Lock) context.Context { return expired },
			"the lock's own": (*client.Lock).Context,
		} {
			lock, err := cl.Lock(t.Context(), []byte(name), client.LockOptions{TTL: time.Hour})
			if err != nil {
				t.Fatal(err)
			}

			if err := lock.Unlock(contextOf(lock)); err != nil {
				t.Errorf("%s: Unlock() = %v", name, err)
			}
			if _, err := cl.Get(t.Context(), []byte(name)); !errors.Is(err, events.ErrNotFound) {
				t.Errorf("%s: after Unlock, Get() = %v, want %v", name, err, events.ErrNotFound)
			}
		}
	})
}

func TestLock_DoesNotOutlastItsHolder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cl := newBroadcaster(t, &inProcess{Cluster: nodetest.NewCluster(t, nodetest.Three(1, 1))}, client.Options{})
		key, o := []byte("lock"), client.LockOptions{TTL: time.Hour, Wait: -1}
		lock, err := cl.Lock(t.Context(), key, o)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := cl.Lock(t.Context(), key, o); !errors.Is(err, events.ErrConditionFailed) {
			t.Errorf("a second Lock: got %v, want a failed condition", err)
		}

		r, err := cl.Get(t.Context(), key)
		if left := time.Until(time.UnixMilli(r.Expires)); err != nil || (left-o.TTL).Abs() > time.Minute {
			t.Errorf("the key expires in %v, %v; want %v", left, err, o.TTL)
		}

		cl.Close()
		if lock.Context().Err() == nil {
			t.Error("the holder goes on, although nothing renews the lock")
		}
	})
}
