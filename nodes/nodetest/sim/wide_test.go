package sim

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/txn"
)

// wideTransaction is a transaction of n1 that sets many keys of its own.
type wideTransaction struct {
	begun time.Duration // when its body first ran; 0 if it has not
	err   error
}

// startWide starts a transaction on so many keys. Its body takes the given time.
func (s *scenario) startWide(name string, keys int, takes time.Duration) *wideTransaction {
	w := &wideTransaction{err: errEnded}
	g := s.machine("n1").process.gateway
	t := &txn.Txn{}
	for i := range keys {
		t.Add(fmt.Append(nil, name, "/", i))
	}

	t.Do = func(v *txn.View) error {
		if w.begun == 0 {
			w.begun = s.now
			g.await(nil, takes)
		}
		for _, key := range t.Keys {
			v.Submit(events.OpPut, events.Request{Key: key, Value: []byte("v")})
		}
		return nil
	}
	g.run(func(b *coordinator.Batch) { w.err = g.transactions.Run(b, events.LevelQuorum, t) })
	return w
}

// startAllWide starts n transactions of the largest size.
func (s *scenario) startAllWide(n int, takes time.Duration) (all []*wideTransaction) {
	for i := range n {
		all = append(all, s.startWide(fmt.Sprint(i), txn.MaxGroupKeys, takes))
	}
	return all
}

func countBegun(all []*wideTransaction) (n int) {
	for _, w := range all {
		if w.begun > 0 {
			n++
		}
	}
	return n
}

// Two of the largest transactions run at a time, in order of arrival. A narrow one does not wait for them.
func TestScenario_WideTransactionsTakeTurns(t *testing.T) {
	s := newScenario(t, 3, 3)
	all := s.startAllWide(5, 100*time.Millisecond)
	narrow := s.startWide("narrow", 32, time.Millisecond)

	s.run(s.now + 90*time.Millisecond)
	if countBegun(all[:2]) != 2 || countBegun(all) != 2 || narrow.err != nil {
		t.Errorf("%d have begun, and the narrow one has ended with %v; want the first 2, and nil",
			countBegun(all), narrow.err)
	}

	s.run(s.now + 700*time.Millisecond)
	for i, w := range all {
		if w.err != nil {
			t.Errorf("transaction %d: %v", i, w.err)
		}
	}
}

// While transactions wait for far owners, the processors have time for more of them.
func TestScenario_FarQuorumAdmitsMore(t *testing.T) {
	s := newScenario(t, 3, 3)
	s.distances = map[string]time.Duration{"c1": 0, "n1": 25 * time.Millisecond, "n2": 0, "n3": 0}
	s.run(s.now + 2*time.Minute)
	s.add("n1", "0")

	all := s.startAllWide(4, time.Second)
	s.run(s.now + 500*time.Millisecond)
	if got := countBegun(all); got != len(all) {
		t.Errorf("%d have begun, want all %d", got, len(all))
	}
}

// Transactions that make no progress lose their turn. One that gets none in time fails without effect.
func TestScenario_WaitForTurnIsLimited(t *testing.T) {
	s := newScenario(t, 3, 3)
	all := s.startAllWide(30, time.Hour)

	s.run(s.now + 1500*time.Millisecond)
	if got := countBegun(all); got != 4 {
		t.Errorf("%d have begun after 1.5 s, want 4", got)
	}

	s.run(s.now + 20*time.Second)
	if last := all[len(all)-1]; last.begun > 0 || !errors.Is(last.err, events.ErrBusy) {
		t.Errorf("the last has begun at %v, and has ended with %v; want ErrBusy before it begins", last.begun, last.err)
	}

	next := s.startWide("next", txn.MaxGroupKeys, time.Millisecond)
	s.run(s.now + 900*time.Millisecond)
	if next.err != nil {
		t.Errorf("a later transaction: %v", next.err)
	}
}
