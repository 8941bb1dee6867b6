package sim

import (
	"fmt"
	"testing"
	"time"

	"dht/events"
)

// newBusyCounter is like newCounter, but its proposers are always busy, so that n1 proposes puts in bundles.
func newBusyCounter(t *testing.T) *scenario {
	s := newScenario(t, 3, 3)
	s.params.offers.busyFrom = 1
	for _, m := range s.machines {
		m.crash()
		m.start()
	}
	s.run(s.now + 10*time.Second)
	s.add("n1", "100")
	return s
}

func (s *scenario) putAtFirst(r events.Request) events.Answer {
	r.To, r.Value = "n1", []byte("put")
	return s.do("n1", events.OpPut, r)
}

// Many puts take one message for each other owner. They succeed whichever one of those is frozen or has a newer record.
func TestScenario_Bundle(t *testing.T) {
	for name, fault := range map[string]func(s *scenario){
		"none":     func(*scenario) {},
		"frozen":   func(s *scenario) { s.machine("n2").suspend(time.Second) },
		"newer":    func(s *scenario) { s.plant(s.newRecord("110"), "n2") },
		"outdated": func(s *scenario) { s.plant(s.newRecord("110"), "n2", "n3") },
	} {
		s := newBusyCounter(t)
		fault(s)
		messages := 0
		s.network.tap = func(_ link, op events.Op, _, answer []byte) {
			if answer == nil && (op == events.OpPrepare || op == events.OpAccept) {
				messages++
			}
		}

		puts := []events.Request{{Key: s.key, Value: []byte("put"), To: "n1"}}
		for i := range 20 {
			puts = append(puts, events.Request{Key: fmt.Append(nil, i), To: "n1"})
		}
		stored := 0
		s.machine("n1").process.proposer.Do(events.OpPut, puts, func(answers []events.Answer) {
			for _, a := range answers {
				if a.Status == events.StatusStored && len(a.Owners) == 2 {
					stored++
				}
			}
		})
		s.run(s.now + 100*time.Millisecond)
		if stored != len(puts) || name == "none" && messages != 2 {
			t.Errorf("%s: %d of %d puts were stored after 100 ms, in %d messages", name, stored, len(puts), messages)
		}
		s.run(s.now + 10*time.Second)
		s.wantEverywhere(t, "put")
	}
}

// A request for the key of a bundled put waits for it.
func TestScenario_BundleKeepsOrder(t *testing.T) {
	s := newBusyCounter(t)
	reqs := []events.Request{{Key: s.key, Value: []byte("put"), To: "n1"},
		{Key: s.key, Update: events.UpdateRead, To: "n1"}}
	var read string
	s.machine("n1").process.proposer.Do(events.OpPut, reqs, func(a []events.Answer) { read = string(a[1].Value) })
	s.run(s.now + time.Second)
	if read != "put" {
		t.Errorf("read %q after the put", read)
	}
}

// A put does not replace the lock of a transaction, even if its coordinator has missed that lock.
func TestScenario_BundleMeetsIntent(t *testing.T) {
	for _, holders := range [][]string{{"n1", "n2", "n3"}, {"n2", "n3"}} {
		s := newBusyCounter(t)
		s.machine("n1").process.proposer.HotFor = -time.Hour
		lock := s.newRecord("lock")
		lock.Expires = events.IntentExpires
		s.plant(lock, holders...)
		put := events.Request{Key: s.key, Value: []byte("put"), To: "n1"}
		s.machine("n1").process.proposer.Do(events.OpPut, []events.Request{put}, func([]events.Answer) {})
		s.run(s.now + 100*time.Millisecond)
		for _, name := range holders {
			if got := s.stored(name); got != "lock" {
				t.Errorf("with the lock on %s, %s holds %q", holders, name, got)
			}
		}
	}
}

// n1 holds a record far ahead of its clock, and so refuses its own prepare. It must not offer that ballot.
func TestScenario_NoBundleWithoutOwnPromise(t *testing.T) {
	s := newBusyCounter(t)
	s.key = s.other
	ahead := s.newRecord("10")
	ahead.Version = events.LastAt(s.trueTime().Add(time.Minute))
	s.plant(ahead, "n1", "n3")
	s.machine("n1").process.proposer.HotFor = -time.Hour
	if a := s.putAtFirst(events.Request{}); a.Status != events.StatusStored || a.Version.Compare(ahead.Version) < 0 {
		t.Errorf("put: %+v, want a version above %s", a, ahead.Version)
	}
	s.wantEverywhere(t, "put")
}

// The offers wait at frozen owners until the put's cutoff has passed, or its proposal has timed out.
func TestScenario_LateBundle(t *testing.T) {
	for _, tt := range []struct {
		cutoff, frozen time.Duration
		want           events.Code
	}{
		{100 * time.Millisecond, 200 * time.Millisecond, events.ErrLate},
		{0, 3 * time.Second, events.ErrUnknown},
	} {
		s := newBusyCounter(t)
		s.machine("n2").suspend(tt.frozen)
		s.machine("n3").suspend(tt.frozen)
		var put events.Request
		if tt.cutoff > 0 {
			put.Cutoff = s.machine("n1").process.node.Cutoffs.Now().Add(tt.cutoff)
		}
		if a := s.putAtFirst(put); a.Code != tt.want {
			t.Errorf("%+v: unexpected answer %+v", tt, a)
		}
		s.wantEverywhere(t, "100")
	}
}
