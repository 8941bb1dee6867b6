package paxos_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
	"dht/nodes/paxos"
	"dht/nodes/peers"
)

// One entry of a message cannot complete because mac is unreachable. The answer to the other entry does not wait for
// it.
func TestProposer_SlowEntryDoesNotDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, nodetest.Three(1, 2))
		cut := map[string]*atomic.Bool{"linux": {}, "mac": {}, "android": {}}
		cut["mac"].Store(true)
		rounds := coordinator.NewProposer(paxos.Options{Node: c.Nodes["android"], Timeout: 500 * time.Millisecond,
			Peer: func(name string) peers.Peer { return direct{c.Nodes[name], cut[name]} }})
		reqs := []events.Request{
			{Key: []byte("m"), To: "android"}, // also owned by mac
			{Key: []byte("l"), To: "android"}, // also owned by linux
		}
		parts, whole := make(chan []events.Answer, 100), make(chan []events.Answer, 1)
		rounds.DoInParts(events.OpPut, reqs, "", func(a []events.Answer) { parts <- a }, func(a []events.Answer) { whole <- a })
		select {
		case a := <-parts:
			if a[0].Status != events.StatusLeft || a[0].To != "android" || a[1].Status != events.StatusStored {
				t.Errorf("partial answers = %+v, want the first pending and the second stored", a)
			}
		case a := <-whole:
			t.Errorf("got final answers %+v without partial ones", a)
		}
		if a := <-whole; a[0].Code != events.ErrOwnerOffline || a[1].Status != events.StatusStored {
			t.Errorf("final answers = %+v, want owner-offline and stored", a)
		}
	})
}

// A write that needs an owner known to be down fails without waiting for the full timeout.
func TestProposer_KnownToBeDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, nodetest.Three(1, 2))
		var cut atomic.Bool
		rounds := coordinator.NewProposer(paxos.Options{Node: c.Nodes["android"], Timeout: 10 * time.Second,
			Peer: func(name string) peers.Peer { return direct{c.Nodes[name], &cut} }})
		put := func() events.Answer {
			answers := make(chan []events.Answer, 1)
			reqs := []events.Request{{Key: []byte("m"), To: "android"}}
			rounds.Do(events.OpPut, reqs, func(a []events.Answer) { answers <- a })
			return (<-answers)[0]
		}
		if a := put(); a.Status != events.StatusStored {
			t.Fatalf("with all nodes up: got %+v, want stored", a)
		}
		cut.Store(true)
		now := c.Nodes["android"].Clock.Now()
		c.Nodes["android"].Members().Gone("mac", now, now)
		begun := time.Now()
		if a := put(); a.Code != events.ErrOwnerOffline || time.Since(begun) > 5*time.Second {
			t.Errorf("with mac down: after %v got %+v, want owner-offline within 5s", time.Since(begun), a)
		}
	})
}
