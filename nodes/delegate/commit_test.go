package delegate

import (
	"testing"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
	"dht/nodes/peers"
	"dht/nodes/txn"
)

// The tests with several nodes are in package redis, which serves the port.

// Commits of different users must not share a group, whose errors may name a key.
func TestRun_KeepsTheTenant(t *testing.T) {
	node := nodetest.NewCluster(t, nodetest.Three(1, 1)).Nodes["linux"]
	noPeer := func(string) peers.Peer { return nil } // linux owns the key
	c := coordinator.New(coordinator.Options{Context: t.Context(), Node: node, Peer: noPeer})
	d := &Delegator{Coordinator: c, Transactions: txn.NewManager(c)}
	commit, err := d.Transactions.NewCommit([]events.Request{{Key: []byte("l"), Update: events.UpdateSet}})
	if err != nil {
		t.Fatal(err)
	}

	answer, err := d.run(Terms{Tenant: "shop"}, commit)
	if err != nil || answer.Status != events.StatusStored || commit.Tenant != "shop" {
		t.Errorf("got %q, %v for the tenant %q", answer.Status, err, commit.Tenant)
	}
}
