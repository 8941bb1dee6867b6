package bus_test

import (
	"testing"

	"dht/broker"
	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
)

// Nodes that run with an older config file learn of a newer map, confirm it, and adopt it.
func TestServer_AdoptsNewerMap(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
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
	wait("pi", "not-stored") // pi is not a member yet, although its config file lists it
	serve(t, b, mapOf(t, c), "linux")
	wait("android", "not-stored")
	wait("mac", "not-stored")
	wait("pi", "absent")
}

// A joining node whose config file is ahead of the cluster falls back to the cluster's map, even if it started before
// it could reach the other nodes.
func TestServer_JoiningNodeUsesClusterMap(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	b, c := openBroker(t), nodetest.Three(1, 1)
	older := mapOf(t, c)
	c.Epoch, c.Nodes = 2, []events.Member{c.Nodes[0], c.Nodes[1], {Name: "pi", Rule: `prefix "p"`}, c.Nodes[2]}
	serve(t, b, mapOf(t, c), "pi")
	wait := waiter(t, b)
	wait("pi", "absent")
	serve(t, b, older, "android") // android sees the newer map first
	serve(t, b, older, "mac")
	wait("pi", "not-stored")
	wait("android", "absent")
}

// waiter returns a function that waits until a node answers a get of pi's key with the wanted status.
func waiter(t *testing.T, b *broker.Broker) func(name, want string) {
	conn := connect(t, b)
	return func(name, want string) {
		t.Helper()
		needs.Until(t, name+" does not answer "+want, func() bool {
			return repliesByNode(t, conn, "dht.node."+name+".get", `{"key":"pi"}`, 1)[name].Status == want
		})
	}
}
