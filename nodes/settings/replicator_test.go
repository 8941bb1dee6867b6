package settings

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestReplicator_RepairsMissedChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		handlers := map[string]func([]byte) ([]byte, error){}
		start := func(name string, peers ...string) *Replicator {
			return NewReplicator(ReplicatorOptions{Store: New(time.Now), Logger: slog.New(slog.DiscardHandler),
				Peers: func() []string { return slices.Clone(peers) }, Down: func() []string { return nil }, Apply: func() {},
				Send: func(ctx context.Context, peer, verb string, body []byte) ([]byte, error) {
					if h := handlers[peer+verb]; h != nil {
						return h(body)
					}
					<-ctx.Done()
					return nil, ctx.Err()
				}}, func(verb string, h func([]byte) ([]byte, error)) { handlers[name+verb] = h })
		}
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
