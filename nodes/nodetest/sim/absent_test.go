package sim

import (
	"fmt"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/txn"
)

// farTrip is the round trip between two nodes that are far from each other.
const farTrip = 60 * time.Millisecond

// newSpreadCluster returns three nodes that have measured their links. The arguments are the delays that their own
// links add to each message.
func newSpreadCluster(t *testing.T, n1, n2, n3 time.Duration) *scenario {
	s := newScenario(t, 3, 3)
	s.seed = 1 // see [Simulation.hasFarParties]
	s.distances = map[string]time.Duration{"c1": 0, "n1": n1, "n2": n2, "n3": n3}
	s.warmUp()
	return s
}

// warmUp writes through each running node until the nodes have each other's tickets, and have announced their
// distances.
func (s *scenario) warmUp() {
	for range 30 {
		for _, m := range s.machines {
			if m.process != nil {
				s.increment(m.name, s.newKey(), 1)
			}
			s.run(s.now + 100*time.Millisecond)
		}
	}
}

// newKey returns a key that has not been written.
func (s *scenario) newKey() []byte { return fmt.Append(nil, s.Uint64()) }

// roundTrips runs write for a Redis client of node, and returns how many times farTrip it has taken.
func (s *scenario) roundTrips(t *testing.T, node string, write func(*gateway, *coordinator.Batch) error) int {
	t.Helper()
	begun := s.now
	var took time.Duration
	err := errEnded
	g := s.machine(node).process.gateway
	g.run(func(b *coordinator.Batch) {
		err = write(g, b)
		took = s.now - begun
	})

	s.run(s.now + time.Second)
	if err != nil {
		t.Fatalf("through %s: %v", node, err)
	}
	return int(took / farTrip)
}

// wantOneRoundTrip checks puts and transactions through node. It uses enough keys for each owner to coordinate some.
func (s *scenario) wantOneRoundTrip(t *testing.T, node string) {
	t.Helper()
	put := func(_ *gateway, b *coordinator.Batch) error {
		b.Submit(events.OpPut, events.Request{Key: s.newKey()})
		b.Wait()
		_, err := b.Outcome(0)
		return err
	}
	putTwo := func(g *gateway, b *coordinator.Batch) error {
		first, second := s.newKey(), s.newKey()
		transaction := &txn.Txn{Do: func(v *txn.View) error {
			v.Submit(events.OpPut, events.Request{Key: first})
			v.Submit(events.OpPut, events.Request{Key: second})
			return nil
		}}
		transaction.Add(first, second)
		return g.transactions.Run(b, events.LevelQuorum, transaction)
	}

	for range 10 {
		forPut := s.roundTrips(t, node, put)
		forTransaction := s.roundTrips(t, node, putTwo)
		if forPut != 1 || forTransaction != 1 {
			t.Errorf("through %s, a put takes %d round trips and a transaction %d; want 1", node, forPut, forTransaction)
			return
		}
	}
}

// A node that starts while an owner is down cannot measure its link to that owner. Writes still take one round trip.
func TestScenario_RestartBesideAbsentOwner(t *testing.T) {
	for _, restarted := range [][]string{nil, {"n1"}, {"n1", "n2"}} {
		t.Run(fmt.Sprint(restarted), func(t *testing.T) {
			s := newSpreadCluster(t, farTrip/4, farTrip/4, farTrip/4)
			s.machine("n3").crash()
			for _, name := range restarted {
				s.machine(name).crash()
				s.machine(name).start()
			}
			s.run(s.now + 5*time.Second)
			s.warmUp()

			s.wantOneRoundTrip(t, "n1")
			s.wantOneRoundTrip(t, "n2")
		})
	}
}

// Once its near neighbor is down, a coordinator makes its offers to the far owner.
func TestScenario_NearOwnerIsDown(t *testing.T) {
	s := newSpreadCluster(t, 0, 0, farTrip/2)
	s.machine("n2").crash()
	s.run(s.now + 5*time.Second)
	s.warmUp()

	s.wantOneRoundTrip(t, "n1")
}
