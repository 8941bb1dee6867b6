package sim

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"dht/events"
	"dht/events/intent"
	"dht/nodes/coordinator"
	"dht/nodes/placement"
	"dht/nodes/txn"
)

// putAll starts a transaction without a cutoff that writes value to keys. It calls reply with the outcome.
func (s *Simulation) putAll(node, value string, keys [][]byte, reply func(error)) {
	t := &txn.Txn{Do: func(v *txn.View) error {
		for _, key := range keys {
			v.Submit(events.OpPut, events.Request{Key: key, Value: []byte(value)})
		}
		return nil
	}}
	t.Add(keys...)

	g := s.machine(node).process.gateway
	g.run(func(b *coordinator.Batch) { reply(g.transactions.Run(b, events.LevelQuorum, t)) })
}

func (s *scenario) bothKeys() [][]byte { return [][]byte{s.key, s.other} }

// setCopies changes the map, beginning at n1.
func (s *scenario) setCopies(copies events.Copies) {
	c := s.latestMap.Cluster()
	c.Epoch++
	c.Copies = copies
	s.accept(c)
	s.latestMap = mustParseMap(c)

	n1 := s.machine("n1").process
	n1.handleError(n1.node.AdoptMap(s.latestMap, []*placement.Map{}))
}

// acknowledgeAndCrash has n3 set both keys to 7, and crash before it records the commit.
func (s *scenario) acknowledgeAndCrash(t *testing.T) {
	s.network.tap = func(_ link, _ events.Op, request, _ []byte) {
		if bytes.Contains(request, []byte(intent.Committed)) {
			s.network.tap = nil
			s.isolate("n3")
			s.after(0, s.machine("n3").crash)
		}
	}

	outcome := errEnded
	s.putAll("n3", "7", s.bothKeys(), func(err error) { outcome = err })
	s.run(s.now + 100*time.Millisecond)
	if in, _ := intent.Parse([]byte(s.stored("n1"))); outcome != nil || in.State != intent.Staged {
		t.Fatalf("got %v and the state %q, want success and staged", outcome, in.State)
	}
	clear(s.network.cuts)
}

func TestScenario_StagedCommitSurvivesChange(t *testing.T) {
	for _, copies := range []events.Copies{1, 2, 3} {
		s := newGuestCounter(t)
		s.acknowledgeAndCrash(t)
		s.setCopies(copies)
		s.machine("n3").start()
		s.run(s.now + time.Minute)

		for _, key := range s.bothKeys() {
			if got := s.machine("n1").disk.records[string(key)].Value; string(got) != "7" {
				t.Errorf("copies = %s: %s is %q, want 7", copies, key, got)
			}
		}
	}
}

func TestScenario_StagedCommitInThePast(t *testing.T) {
	s := newGuestCounter(t)
	s.params.history = true
	s.add("n1", "1")
	s.acknowledgeAndCrash(t)
	s.run(s.now + 3*time.Second)
	at := s.trueTime().UnixMilli()

	s.run(s.now + 3*time.Second)
	if past, known := s.stateAt(at, "", "n3")[string(s.key)]; known && past.Value != 7 {
		t.Errorf("the past value is %v, want 7 or none", past)
	}
}

// A lock that was refused for its map is not sent again under the next one.
func TestScenario_LockIsBoundToItsMap(t *testing.T) {
	s := newCounter(t)
	first := s.latestMap.ID()
	s.network.tap = func(_ link, op events.Op, request, _ []byte) {
		var r events.Request
		_, _ = events.NextRequest(bytes.Clone(request), &r)
		switch {
		case op != events.OpUpdate || r.Fence.IsZero():
		case r.Map != first:
			t.Errorf("a lock of map %s was sent under %s", first, r.Map)
		case s.latestMap.ID() == first:
			s.setCopies(2)
		}
	}

	outcome := errEnded
	s.putAll("n3", "7", s.bothKeys(), func(err error) { outcome = err })
	s.run(s.now + 10*time.Second)
	if outcome != nil || s.latestMap.ID() == first {
		t.Errorf("got %v under map %s, want success under a new one", outcome, s.latestMap.ID())
	}
}

// A node sleeps before it has sent its locks, for so long that a fence might have been purged.
func TestScenario_LockExpires(t *testing.T) {
	s := newScenario(t, 3, 3)
	s.putAll("n1", "100", s.bothKeys(), func(error) {})
	s.run(s.now + time.Second)

	outcome := errEnded
	s.putAll("n3", "7", s.bothKeys(), func(err error) { outcome = err })
	s.machine("n3").suspend(40 * time.Second)
	s.run(s.now + time.Minute)
	if !errors.Is(outcome, events.ErrLate) {
		t.Errorf("got %v, want ErrLate", outcome)
	}
	s.wantEverywhere(t, "100")
}

// One copy has no fences, so a lock counts as missing only when no earlier owner can have it.
func TestScenario_MissingLockAtOneCopy(t *testing.T) {
	s := newScenario(t, 4, 3)
	in := intent.Intent{
		Transaction: s.machine("n1").process.clock.Next(),
		State:       intent.Staged,
		Primary:     s.key,
		Undo:        events.Request{Update: events.UpdateSet, Value: []byte("old")},
		Secondaries: [][]byte{s.other},
	}
	lock := events.Request{Update: events.UpdateSet, Value: in.Encode(), Expires: events.IntentExpires, Raw: true}
	s.do("n1", events.OpUpdate, lock)

	s.isolate("n4")
	s.setCopies(1)
	s.run(s.now + 30*time.Second)
	if s.stored("n1") == "old" {
		t.Error("the transaction was aborted during the change")
	}

	clear(s.network.cuts)
	s.run(s.now + time.Minute)
	if got := s.stored("n1"); got != "old" {
		t.Errorf("after the change the key is %q, want old", got)
	}
}

// A request that waits at the coordinator for a guest's intent continues with the release, not with its next poll.
func TestScenario_ReleaseWakesCoordinator(t *testing.T) {
	s := newScenario(t, 3, 3)
	s.do("n1", events.OpUpdate, events.Request{Update: events.UpdateSet, Expires: events.IntentExpires, Raw: true})

	var got events.Answer
	shared := s.machine("n1").process.gateway.shared
	shared.DoOne(events.OpGet, events.Request{Key: s.key}, func(a events.Answer) { got = a })
	s.run(s.now + 10*time.Millisecond)

	release := events.Request{Key: s.key, Value: []byte("7"), Version: s.machine("n3").process.clock.Next()}
	for _, m := range s.machines {
		s.network.request("n3", m, events.OpAccept, events.AppendRequests(nil, release), func([]byte) {})
	}
	s.run(s.now + 20*time.Millisecond)
	if string(got.Value) != "7" {
		t.Errorf("20 ms after the release the answer is %+v, want 7", got)
	}
}

// A write that waits for a guest's intent must not keep the coordinator from storing the release. At level one it would then
// wait for repair.
func TestScenario_WaitingWriteSparesRelease(t *testing.T) {
	s := newGuestCounter(t)
	s.params.delay = 5 * time.Millisecond
	s.network.tap = func(l link, op events.Op, _, answer []byte) {
		if l == (link{"n1", "n3"}) && op == events.OpAccept && bytes.Contains(answer, []byte(events.StatusSuperseded)) {
			t.Errorf("the coordinator has rejected a write of its guest: %s", answer)
		}
	}

	var got events.Answer
	s.putAll("n3", "7", s.bothKeys(), func(error) {
		add := events.Request{Key: s.key, Update: events.UpdateAdd, Value: []byte("1"), Level: events.LevelOne}
		s.machine("n1").process.gateway.shared.DoOne(events.OpUpdate, add, func(a events.Answer) { got = a })
	})
	s.run(s.now + 100*time.Millisecond)
	if string(got.Value) != "8" {
		t.Errorf("after 100 ms the answer is %+v, want 8", got)
	}
}

// The release arrives while the coordinator is reading the intent. The request must not wait for the next poll.
func TestScenario_ReleaseOvertakesRead(t *testing.T) {
	s := newScenario(t, 3, 3)
	s.do("n1", events.OpUpdate, events.Request{Update: events.UpdateSet, Expires: events.IntentExpires, Raw: true})
	s.machine("n2").suspend(10 * time.Millisecond)
	s.machine("n3").suspend(10 * time.Millisecond)

	var got events.Answer
	get := []events.Request{{Key: s.key, To: "n1"}}
	s.machine("n1").process.proposer.Do(events.OpGet, get, func(answers []events.Answer) { got = answers[0] })
	s.run(s.now + time.Millisecond)

	release := events.Request{Key: s.key, Value: []byte("7"), Version: s.machine("n3").process.clock.Next()}
	for _, m := range s.machines {
		s.network.request("n3", m, events.OpAccept, events.AppendRequests(nil, release), func([]byte) {})
	}
	s.run(s.now + 30*time.Millisecond)
	if string(got.Value) != "7" {
		t.Errorf("30 ms after the release the answer is %+v, want 7", got)
	}
}

// A coordinator refuses a guest's commit because a request is waiting for the intent. That is no contention.
func TestScenario_RefusedCommitIsNoConflict(t *testing.T) {
	s := newGuestCounter(t)
	s.machine("n2").crash() // so that the guest makes an offer, instead of using its prepared ballot
	s.run(s.now + 10*time.Second)

	s.putAll("n3", "7", s.bothKeys(), func(error) {
		get := []events.Request{{Key: s.key, To: "n1"}}
		s.machine("n1").process.proposer.Do(events.OpGet, get, func([]events.Answer) {})
	})
	s.run(s.now + time.Second)
	if s.stored("n1") != "7" || s.machine("n3").process.proposer.Contended.Has(s.key) {
		t.Errorf("the key is %q, want 7 and not contended", s.stored("n1"))
	}
}
