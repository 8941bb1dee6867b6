package sim

import (
	"fmt"
	"testing"
	"time"

	"dht/events"
)

// receive starts an increment of key as n3 does for dht.any.update. The result is set when that ends.
func (s *scenario) receive(key []byte, within time.Duration) (result *error) {
	result = new(errEnded)
	add := events.Request{Key: key, Update: events.UpdateAdd, Value: []byte("1")}
	s.machine("n3").process.gateway.shared.Do(events.OpUpdate, add, within, func(_ events.Answer, err error) {
		*result = err
	})
	return result
}

// hearFromCoordinator makes n1 answer a request of n3.
func (s *scenario) hearFromCoordinator() {
	s.receive(s.other, 0)
	s.run(s.now + 20*time.Millisecond)
}

func (s *scenario) countForwarded() *int {
	return s.countPackets(func(p *packet) bool { return p.op == events.OpUpdate && p.isFor(s.key) })
}

// The node that receives a write proposes it, unless the sender has a time limit.
func TestScenario_ReceiverProposes(t *testing.T) {
	for within, want := range map[time.Duration]int{0: 0, time.Second: 1} {
		s := newGuestCounter(t)
		s.hearFromCoordinator()
		forwarded := s.countForwarded()

		err := s.receive(s.key, within)
		s.run(s.now + 100*time.Millisecond)
		if *err != nil || *forwarded != want {
			t.Errorf("within %v: got %v, and the write was forwarded %d times; want %d", within, *err, *forwarded, want)
		}
		s.wantEverywhere(t, "101")
	}
}

// A guest's write counts in the statistics, like one that the node coordinates.
func TestScenario_ReceiverCountsItsWrite(t *testing.T) {
	s := newGuestCounter(t)
	s.hearFromCoordinator()
	stored := func() int64 {
		return s.machine("n3").process.node.Info().Load.Requests[events.OpUpdate][events.StatusStored]
	}
	before := stored()

	s.receive(s.key, 0)
	s.run(s.now + 100*time.Millisecond)
	if got := stored() - before; got != 1 {
		t.Errorf("the write was counted %d times", got)
	}
}

// Only the coordinator ends a transaction's hold, recognizes a resend, or runs a rename.
func TestScenario_ReceiverForwardsSomeWrites(t *testing.T) {
	for name, r := range map[string]events.Request{
		"rename":     {Update: events.UpdateRename, Other: []byte("target")},
		"raw":        {Update: events.UpdateSet, Raw: true},
		"with an ID": {Update: events.UpdateSet, ID: []byte("1")},
	} {
		s := newGuestCounter(t)
		s.hearFromCoordinator()
		proposed := s.countPackets(func(p *packet) bool { return p.from == "n3" && p.Guest })

		r.Key = s.key
		outcome := errEnded
		s.machine("n3").process.gateway.shared.Do(events.OpUpdate, r, 0, func(_ events.Answer, err error) { outcome = err })
		s.run(s.now + 100*time.Millisecond)
		if outcome != nil || *proposed > 0 {
			t.Errorf("%s: got %v after %d requests as a guest", name, outcome, *proposed)
		}
	}
}

// A node that has not heard from the coordinator lately may have been cut off. It forwards the write, after a ping.
func TestScenario_ReceiverPingsFirst(t *testing.T) {
	s := newGuestCounter(t)
	forwarded := s.countForwarded()

	err := s.receive(s.key, 0)
	s.run(s.now + 100*time.Millisecond)
	if *err != nil || *forwarded != 1 {
		t.Errorf("got %v, and the write was forwarded %d times; want 1", *err, *forwarded)
	}
}

// Writes of one key that arrive together wait for the first, and are then forwarded.
func TestScenario_ReceiverAppliesEachWriteOnce(t *testing.T) {
	s := newGuestCounter(t)
	s.hearFromCoordinator()

	results := []*error{s.receive(s.key, 0), s.receive(s.key, 0), s.receive(s.key, 0)}
	s.run(s.now + 100*time.Millisecond)
	for i, err := range results {
		if *err != nil {
			t.Errorf("write %d: %v", i, *err)
		}
	}
	s.wantEverywhere(t, "103")
}

// The third owner gets its copy in the message of the next bundle.
func TestScenario_CopyRidesWithNextBundle(t *testing.T) {
	s := newBusyGuestCounter(t)
	var own []byte // a key that n3 coordinates, and so offers to both other owners
	for i := 0; own == nil || s.latestMap.Owners(own, nil)[0] != 2; i++ {
		own = fmt.Append(nil, i)
	}
	messages := 0
	s.network.tap = func(l link, op events.Op, _, answer []byte) {
		if l == (link{"n3", "n2"}) && op == events.OpAccept && answer == nil {
			messages++
		}
	}

	first := s.increment("n3", s.key, 1)
	for *first != nil {
		s.run(s.now + 100*time.Microsecond)
	}
	second := s.increment("n3", own, 1)
	s.run(s.now + 50*time.Millisecond)
	if *second != nil || messages != 1 {
		t.Errorf("got %v after %d messages to n2, want 1", *second, messages)
	}
	s.wantEverywhere(t, "101")
}
