package delegate

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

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

// A commit without a deadline may have waited in a buffer while the node was paused.
func TestStart_RefusesACommitAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := nodetest.NewCluster(t, nodetest.Three(1, 1)).Nodes["linux"]
		noPeer := func(string) peers.Peer { return nil } // linux owns the key
		c := coordinator.New(coordinator.Options{Context: t.Context(), Node: node, Peer: noPeer})
		d := &Delegator{Coordinator: c, Transactions: txn.NewManager(c)}

		node.Cutoffs.Tick(time.Second)
		time.Sleep(time.Minute) // in virtual time

		var running sync.WaitGroup
		var answer events.Answer
		entries := []events.Request{{Key: []byte("l"), Update: events.UpdateSet}}
		d.Start(Commit{}, entries, &running, func(a events.Answer) { answer = a })
		running.Wait()
		if answer.Code != events.ErrLate {
			t.Errorf("got %+v, want it refused as late", answer)
		}
	})
}
