package sim

import (
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"dht/events"
	"dht/events/intent"
	"dht/nodes/peers"
)

// Clients of n2 and n3 increment a key while its coordinator pauses. Both get a number, and n2 does not wait.
func TestScenario_GuestsRaceBesidePausedCoordinator(t *testing.T) {
	for seed := range uint64(30) {
		s := newGuestCounter(t) // a pause makes the link count as slow, which would keep later guests away
		s.Rand = rand.New(rand.NewPCG(seed, 0))
		s.params.delay = time.Millisecond
		pause := []time.Duration{80 * time.Millisecond, 350 * time.Millisecond, time.Second}[seed%3]
		s.machine("n1").suspend(pause)

		second := s.increment("n2", s.key, 1)
		s.run(s.now + s.upTo(2*time.Millisecond))
		third := s.increment("n3", s.key, 1)
		s.run(s.now + 150*time.Millisecond)
		if *second != nil {
			t.Fatalf("seed %d, pause of %v: after 150 ms n2 has %v", seed, pause, *second)
		}

		s.run(s.now + 2*time.Second)
		if *third != nil || s.stored("n2") != "102" {
			t.Fatalf("seed %d, pause of %v: n3 has %v, and the value is %s", seed, pause, *third, s.stored("n2"))
		}
	}
}

// The guest n3 stops yielding to n2 when new writes begin to go there. They would otherwise overtake it.
func TestScenario_GuestStopsYielding(t *testing.T) {
	s := newGuestCounter(t)
	s.isolate("n1")

	first := s.increment("n3", s.key, 1)
	s.run(s.now + 120*time.Millisecond)
	second := s.increment("n2", s.key, 1)
	s.run(s.now + 200*time.Millisecond)

	if *first != nil || *second != nil || s.stored("n2") != "102" {
		t.Errorf("got %v, %v and the value %s, want 102", *first, *second, s.stored("n2"))
	}
}

// A failed probe resets the health of n1, which so remains the preferred coordinator. It must not get the writes.
func TestScenario_CoordinatorFailsItsProbe(t *testing.T) {
	s := newGuestCounter(t)
	s.meddleWithAnswers(link{"n1", "n3"}, func(_ events.Op, _, lose func()) { lose() })

	err := s.increment("n3", s.key, 2)
	s.run(s.now + time.Second)

	if *err != nil || s.stored("n2") != "102" {
		t.Errorf("got %v and the value %s, want 102", *err, s.stored("n2"))
	}
}

// n3 refuses an accept before n1 turns out to be cut off. No further answer arrives, and yet a new round must begin.
func TestScenario_RefusalPrecedesSilence(t *testing.T) {
	for name, test := range map[string]struct{ earlierPauses, bytesInFlight int }{
		"n1 was healthy":         {},
		"n1 has often paused":    {earlierPauses: 3},
		"n1 gets a long message": {bytesInFlight: 100_000},
	} {
		s := newGuestCounter(t)
		s.firstNode().Link().AddInFlight(test.bytesInFlight)
		s.pauseFirstNode(test.earlierPauses)

		add := events.Request{To: "n2", Update: events.UpdateAdd, Value: []byte("1")}
		s.ask("n2", events.OpUpdate, add) // leaves a prepared ballot, so that the next write begins with its accept
		s.ask("n3", events.OpPrepare, events.Request{Version: s.machine("n3").process.clock.Next()})
		s.isolate("n1")

		s.ask("n2", events.OpUpdate, add)
		s.run(s.now + 400*time.Millisecond)
		if got := s.stored("n3"); got != "102" {
			t.Errorf("%s: n3 has %s after 400 ms, want 102", name, got)
		}
	}
}

// An owner that has paused is sent only accepts. Its answers to those must shorten its hedge delay again.
func TestScenario_HedgeDelayRecovers(t *testing.T) {
	s := newGuestCounter(t)
	healthy := s.firstNode().HedgeDelay()
	s.pauseFirstNode(3)
	if got := s.firstNode().HedgeDelay(); got <= healthy {
		t.Fatalf("the pauses have left the hedge delay at %v", got)
	}

	for range 50 {
		s.ask("n2", events.OpUpdate, events.Request{To: "n2", Update: events.UpdateAdd, Value: []byte("1")})
	}
	if got := s.firstNode().HedgeDelay(); got != healthy {
		t.Errorf("the hedge delay is %v, want %v", got, healthy)
	}
}

// pauseFirstNode pauses n1 several times, and lets n2 notice each pause.
func (s *scenario) pauseFirstNode(times int) {
	for range times {
		s.machine("n1").suspend(time.Second)
		s.firstNode().Probe(func(error) {})
		s.run(s.now + 3*time.Second)
	}
}

// meddlingPeer lets a test delay or lose the answers of another node.
type meddlingPeer struct {
	peer
	meddle func(op events.Op, deliver, lose func())
}

func (p meddlingPeer) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	p.peer.Send(op, reqs, func(answers []events.Answer, err error) {
		lost := &peers.NoAnswer{Sent: true, Cause: errors.New("the connection broke")}
		p.meddle(op, func() { done(answers, err) }, func() { done(nil, lost) })
	})
}

// meddleWithAnswers passes the answers that the proposer of l.to gets from l.from through meddle.
func (s *scenario) meddleWithAnswers(l link, meddle func(op events.Op, deliver, lose func())) {
	p := s.machine(l.to).process
	p.proposer.Router.Node(l.from).Peer = meddlingPeer{peer{p, s.machine(l.from)}, meddle}
}

// The coordinator stores a guest's offer, and builds a write on it with n2. The guest finds that write after or before
// the answer to its offer. It must neither repeat its own, nor wait for ever.
func TestScenario_OvertakenGuestWhoseOfferWasStored(t *testing.T) {
	for _, delay := range []time.Duration{120 * time.Millisecond, 270 * time.Millisecond, time.Second} {
		s := newGuestCounter(t)
		s.meddleWithAnswers(link{"n1", "n3"}, func(_ events.Op, deliver, _ func()) { s.after(delay, deliver) })
		s.meddleWithAnswers(link{"n2", "n3"}, func(_ events.Op, deliver, _ func()) {
			s.after(40*time.Millisecond, deliver)
		})

		err := s.increment("n3", s.key, 1)
		s.run(s.now + 10*time.Millisecond)
		s.increment("n1", s.key, 1)
		s.run(s.now + 5*time.Second)

		if !errors.Is(*err, events.ErrUnknown) || s.stored("n2") != "102" {
			t.Errorf("answer after %v: got %v and the value %s, want ErrUnknown and 102", delay, *err, s.stored("n2"))
		}
	}
}

// A guest that has no attempt left when its coordinator returns forwards the write, instead of competing for the key.
func TestScenario_GuestDefersToReturningCoordinator(t *testing.T) {
	s := newGuestCounter(t)
	s.machine("n1").suspend(300 * time.Millisecond)
	s.machine("n3").suspend(time.Second)
	forwarded := false
	s.network.tap = func(_ link, op events.Op, _, _ []byte) { forwarded = forwarded || op == events.OpUpdate }

	err := s.increment("n2", s.key, 1)
	s.run(s.now + 2*time.Second)
	if *err != nil || !forwarded || s.stored("n1") != "101" {
		t.Errorf("got %v, forwarded = %v and the value %s, want a forwarded write of 101", *err, forwarded, s.stored("n1"))
	}
}

// The coordinator's refusal says nothing about the attempt that a guest has made since as an ordinary proposer.
func TestScenario_OvertakenGuestWithSecondAttempt(t *testing.T) {
	s := newGuestCounter(t)
	s.machine("n1").suspend(1500 * time.Millisecond)
	s.meddleWithAnswers(link{"n2", "n3"}, func(op events.Op, deliver, lose func()) {
		if op == events.OpAccept {
			lose()
		} else {
			deliver()
		}
	})

	err := s.increment("n3", s.key, 1)
	s.run(s.now + 300*time.Millisecond)
	s.increment("n2", s.key, 1)
	s.run(s.now + 5*time.Second)

	if !errors.Is(*err, events.ErrUnknown) || s.stored("n2") != "102" {
		t.Errorf("got %v and the value %s, want ErrUnknown and 102", *err, s.stored("n2"))
	}
}

// A lock is resolved sooner just after a node was lost, but not beside one that has been off for a while.
func TestScenario_LockOfLostNode(t *testing.T) {
	for _, tt := range []struct {
		downFor  time.Duration
		resolved bool
	}{{3 * time.Second, true}, {time.Minute, false}} {
		s := newGuestCounter(t)
		s.machine("n3").crash()
		s.run(s.now + tt.downFor)

		in := intent.Intent{
			Transaction: s.machine("n1").process.clock.Next(),
			State:       intent.Pending,
			Primary:     s.key,
			Undo:        events.Request{Update: events.UpdateSet, Value: []byte("old")},
		}
		lock := events.Request{
			Key:     s.key,
			Update:  events.UpdateSet,
			Value:   in.Encode(),
			Expires: events.IntentExpires,
			Raw:     true,
		}
		shared := s.machine("n1").process.gateway.shared
		var got events.Answer
		shared.DoOne(events.OpUpdate, lock, func(events.Answer) {
			shared.DoOne(events.OpGet, events.Request{Key: s.key}, func(a events.Answer) { got = a })
		})
		s.run(s.now + 500*time.Millisecond)

		if resolved := string(got.Value) == "old"; resolved != tt.resolved {
			t.Errorf("n3 down for %v: resolved = %v after 500 ms, want %v", tt.downFor, resolved, tt.resolved)
		}
	}
}
