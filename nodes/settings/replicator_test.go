package settings

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// network holds the handler of each node and verb. A message to a node that has not started gets no answer.
type network map[string]func([]byte) ([]byte, error)

func (n network) send(ctx context.Context, peer, verb string, body []byte) ([]byte, error) {
	if h := n[peer+verb]; h != nil {
		return h(body)
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func (n network) start(name string, peers ...string) *Replicator {
	o := ReplicatorOptions{
		Store:  New(time.Now),
		Peers:  func() []string { return slices.Clone(peers) },
		Down:   func() []string { return nil },
		Apply:  func() {},
		Send:   n.send,
		Logger: slog.New(slog.DiscardHandler),
	}
	return NewReplicator(o, func(verb string, h func([]byte) ([]byte, error)) { n[name+verb] = h })
}

func TestReplicator_RepairsMissedChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := make(network).start
		a, b := start("a", "b", "c", "d"), start("b", "a")
		if err := a.o.Store.Set("x", 1); err != nil {
			t.Fatal(err)
		}
		if missed := a.Spread(t.Context(), a.o.Store.TakeEdits()); !slices.Equal(missed, []string{"c", "d"}) {
			t.Errorf("missed %v, want c and d", missed)
		}
		c, d := start("c", "a"), start("d", "a")
		c.Fetch(t.Context(), func() bool { return false })
		d.NoteDigest("a", a.o.Store.Digest())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		d.Run(ctx)
		for by, r := range map[string]*Replicator{"Spread": b, "Fetch": c, "Run": d} {
			if !r.o.Store.Get("x", new(int)) {
				t.Errorf("%s did not deliver the change", by)
			}
		}
	})
}

// A removed user stays logged in until the node applies the settings.
func TestReplicator_AppliesWhatItReceives(t *testing.T) {
	n := network{}
	a, offered, fetching := n.start("a", "offered"), n.start("offered", "a"), n.start("fetching", "a")
	applied := map[*Replicator]bool{}
	for _, r := range []*Replicator{offered, fetching} {
		r.o.Apply = func() { applied[r] = r.o.Store.Get("x", new(int)) }
	}

	if _, err := n.send(t.Context(), "a", VerbChange, []byte(`{"x":{"version":1,"value":1}}`)); err != nil {
		t.Fatal(err)
	}
	fetching.Fetch(t.Context(), func() bool { return true })
	if !a.o.Store.Get("x", new(int)) || !applied[offered] || !applied[fetching] {
		t.Errorf("applied after an offer: %t, after a fetch: %t", applied[offered], applied[fetching])
	}
}

// Two nodes that start together may both have missed a removal.
func TestReplicator_FetchReliesOnlyOnPeersThatHaveCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := network{}
		a, b := n.start("a", "b", "slow"), n.start("b", "a")
		waitsForSlowPeer := func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			a.Fetch(ctx, func() bool { return false })
			return ctx.Err() != nil
		}

		if !waitsForSlowPeer() {
			t.Error("a relies on b, which is starting too")
		}
		go b.Run(t.Context())
		synctest.Wait()
		if waitsForSlowPeer() {
			t.Error("a waits for a third node, although b has caught up")
		}
	})
}
