package bus_test

import (
	"testing"

	"dht/broker"
	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
)

// TestServer_FollowsANewerMap: nodes that run on with an older file hear, and confirm, that a
// newer one is in force, and go by it from then on.
func TestServer_FollowsANewerMap(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	b, c := openBroker(t), nodetest.Three(1, 1)
	older := mapOf(t, c)
	serve(t, b, older, "mac")
	serve(t, b, older, "android")
	wait := waiter(t, b)
	wait("android", "absent")
	c.Epoch, c.Nodes = 2, []events.Member{c.Nodes[0], c.Nodes[1], {Name: "pi", Rule: `prefix "p"`}, c.Nodes[2]}
	serve(t, b, mapOf(t, c), "pi")
	wait("pi", "not-stored") // it has no place yet, whatever its file says
	serve(t, b, mapOf(t, c), "linux")
	wait("android", "not-stored")
	wait("mac", "not-stored")
	wait("pi", "absent")
}

// TestServer_WaitsForAPlace: a node whose file is newer than the cluster's map makes room for that
// one, too, when it has started before it could hear the others.
func TestServer_WaitsForAPlace(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	b, c := openBroker(t), nodetest.Three(1, 1)
	older := mapOf(t, c)
	c.Epoch, c.Nodes = 2, []events.Member{c.Nodes[0], c.Nodes[1], {Name: "pi", Rule: `prefix "p"`}, c.Nodes[2]}
	serve(t, b, mapOf(t, c), "pi")
	wait := waiter(t, b)
	wait("pi", "absent")
	serve(t, b, older, "android") // it hears of the newer map first
	serve(t, b, older, "mac")
	wait("pi", "not-stored")
	wait("android", "absent")
}

// waiter waits until a node answers a get of pi's key as is wanted.
func waiter(t *testing.T, b *broker.Broker) func(name, want string) {
	conn := connect(t, b)
	return func(name, want string) {
		t.Helper()
		needs.Until(t, name+" does not answer "+want, func() bool {
			return repliesByNode(t, conn, "dht.node."+name+".get", `{"key":"pi"}`, 1)[name].Status == want
		})
	}
}
