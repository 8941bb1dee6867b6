package gateway

import (
	"errors"
	"testing"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/bus"
	"dht/nodes/coordinator"
	"dht/nodes/delegate"
	"dht/nodes/nodetest"
)

// The rights are checked before a read waits, and again before it replies.
func TestRead_RightsAreRevoked(t *testing.T) {
	node := nodetest.NewCluster(t, nodetest.Three(1, 1)).Nodes["android"]
	c := coordinator.New(coordinator.Options{Context: t.Context(), Node: node})
	g := New(Options{Delegator: &delegate.Delegator{Coordinator: c}, Observe: func(func() events.Event) {}})
	defer g.Close()

	for granted, want := range []error{events.ErrPermission, events.ErrPermission, nil} {
		checks := 0
		rights := func() (*access.User, error) {
			checks++
			if checks > granted {
				return nil, events.ErrPermission
			}
			return nil, nil
		}

		reply, err := g.Poll(bus.Poll{Op: events.OpRead, Message: []byte(`{"prefix":"audit/"}`), Rights: rights})
		if !errors.Is(err, want) || (reply == nil) != (want != nil) || checks != min(granted+1, 2) {
			t.Errorf("with rights at %d checks: got %s and %v after %d checks, want %v", granted, reply, err, checks, want)
		}
	}
}
