package broker_test

import (
	"slices"
	"testing"

	"dht/broker"
)

// The server's dialers read its routes without a lock. One that misses its route in a reordered list stops dialing.
func TestReload_DoesNotReorderLiveRoutes(t *testing.T) {
	var routes []string
	for _, name := range []string{"a", "b"} {
		routes = append(routes, open(t, broker.Options{Name: name, Cluster: "home"}).RouteAddr().String())
	}
	slices.Sort(routes)
	slices.Reverse(routes)
	b := open(t, broker.Options{Name: "c", Cluster: "home", Routes: routes})

	live := b.LiveRoutes()
	before := slices.Clone(live)
	if err := b.Forget(routes[0]); err != nil {
		t.Fatal(err)
	}
	if len(live) != len(routes) || !slices.Equal(live, before) {
		t.Errorf("after a reload the live routes are %v, want %v", live, before)
	}
}
