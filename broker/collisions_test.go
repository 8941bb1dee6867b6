package broker_test

import (
	"slices"
	"testing"

	"dht/broker"
	"dht/nodes/nodetest/needs"
)

// Collided reads the server's log, whose wording can change with any release.
func TestBroker_Collided(t *testing.T) {
	t.Parallel()
	a := open(t, broker.Options{Name: "a", Cluster: "c", Route: "127.0.0.1:0"})
	route := a.RouteAddr().String()
	b := open(t, broker.Options{Name: "b", Cluster: "c", Route: "127.0.0.1:0", Routes: []string{route}})
	awaitJoined(t, a)
	awaitJoined(t, b)

	if err := a.Redial(b.RouteAddr().String()); err != nil {
		t.Fatal(err)
	}

	var names []string
	needs.Until(t, "waiting until a duplicate route is closed", func() bool {
		names = a.Collided()
		return len(names) > 0
	})
	if !slices.Equal(names, []string{"b"}) {
		t.Errorf("Collided() = %q, want [b]", names)
	}
}
