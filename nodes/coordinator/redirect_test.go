package coordinator_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
)

// unreachable is a peer that cannot be dialed.
type unreachable struct{}

func (unreachable) Send(_ events.Op, _ []events.Request, done func([]events.Answer, error)) {
	done(nil, &coordinator.NoAnswer{Cause: errors.New("no connection")})
}

// withMuteCoordinator returns a cluster in which android answers requests, but cannot send any.
func withMuteCoordinator(t *testing.T) *wan {
	w := newWAN(t, time.Millisecond, 0, true)
	w.byName["android"] = coordinator.New(coordinator.Options{Context: t.Context(), Node: w.Nodes["android"],
		Peer: func(string) coordinator.Peer { return unreachable{} }})
	return w
}

func TestRedirect_NextOwnerCoordinates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := withMuteCoordinator(t)
		for _, at := range []string{"linux", "mac"} {
			w.want(t, at, events.OpPut, put("a", at), "stored")
			w.want(t, at, events.OpGet, put("a", ""), "found "+at)
		}
		if err := w.putWithin("android", "a", 0); !errors.Is(err, events.ErrOwnerOffline) {
			t.Errorf("without another owner: got %v, want ErrOwnerOffline", err)
		}
	})
}

func TestRedirect_PipelineKeepsItsOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := withMuteCoordinator(t)
		batch := w.byName["linux"].NewBatch(func() {}, func() {})
		sums := []string{"1", "2", "3"}
		for range sums {
			batch.Submit(events.OpUpdate, events.Request{Key: []byte("a"), Update: events.UpdateAdd, Value: []byte("1")})
		}
		batch.Wait()
		for i, want := range sums {
			if a, err := batch.Outcome(i); err != nil || string(a.Value) != want {
				t.Errorf("got %q, %v; want %s", a.Value, err, want)
			}
		}
	})
}
