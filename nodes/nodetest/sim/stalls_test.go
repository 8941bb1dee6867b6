package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/txn"
)

// stall stops one party after one message of a write. The write runs at n3, and n1 coordinates both keys.
type stall struct {
	party    string
	after    int // the number of messages about the keys
	duration time.Duration
	rivalAt  string // the node that acts meanwhile

	mayBeUnknown bool // even if the stall is shorter than the timeout
}

// forEachStall calls try for each stall, until that reports that the write has had fewer messages.
func forEachStall(t *testing.T, durations []time.Duration, try func(stall) (reached bool)) {
	step := 1
	if testing.Short() {
		step = 6
	}

	nodes := []string{"n1", "n2", "n3"}
	runs := 0
	for _, party := range nodes {
		others := slices.DeleteFunc(slices.Clone(nodes), func(name string) bool { return name == party })
		for _, rivalAt := range others {
			for _, d := range durations {
				for after := 1; try(stall{party: party, after: after, duration: d, rivalAt: rivalAt}); after += step {
					runs++
				}
			}
		}
	}
	t.Logf("%d stalls", runs)
	if runs == 0 {
		t.Error("the write has sent no message")
	}
}

// newCounters returns a cluster in which both keys are 100 and have rested, and every node can be a guest.
func newCounters(t *testing.T) *scenario {
	s := newScenario(t, 3, 3)
	s.params.delay = time.Millisecond
	for _, m := range s.machines {
		for _, key := range s.bothKeys() {
			put := events.Request{Key: key, Value: []byte("100"), To: m.name}
			s.network.request("c1", m, events.OpPut, events.AppendRequests(nil, put), func([]byte) {})
		}
		s.run(s.now + 100*time.Millisecond)
	}
	s.run(s.now + 4*time.Second)
	return s
}

// runStalled calls write, and calls rival during the stall. It reports whether the stall began.
func (s *scenario) runStalled(t *testing.T, c stall, write, rival func()) (reached bool) {
	messages := 0
	s.network.tap = func(_ link, op events.Op, request, _ []byte) {
		var r events.Request
		_, _ = events.NextRequest(bytes.Clone(request), &r)
		if bytes.Equal(r.Key, s.key) || bytes.Equal(r.Key, s.other) {
			messages++
			if messages == 1 && !r.Guest {
				t.Errorf("the write is not that of a guest: %s %s", op, request)
			}
		}
		if messages == c.after {
			s.Rand = newLoop(uint64(c.after), nil).Rand // so that the timing of the rival varies
			reached = true
			s.network.tap = nil
			s.machine(c.party).suspend(c.duration)
			s.machine(c.rivalAt).process.after(s.about(s.params.delay), rival)
		}
	}

	s.machine("n3").process.after(0, write)
	s.run(s.now + 500*time.Millisecond)
	s.network.tap = nil
	if !reached {
		return false
	}

	// An intent that nobody meets is resolved after ten seconds, and repair then updates the third copy.
	s.run(s.now + c.duration + 2*time.Second)
	for end := s.now + 30*time.Second; s.now < end && !s.isSettled(); {
		s.run(s.now + time.Second)
	}
	return true
}

// isSettled reports whether all clients have their replies, and all disks hold the same values and no intent.
func (s *scenario) isSettled() bool {
	for _, m := range s.machines {
		for _, key := range s.bothKeys() {
			if !bytes.Equal(m.disk.records[string(key)].Value, s.machines[0].disk.records[string(key)].Value) {
				return false
			}
		}
		if len(m.process.gateway.routines) > 0 {
			return false
		}
	}
	return s.intents() == 0
}

// addition is a write that adds its amount to keys. The amounts differ, so a sum shows how often each was applied.
type addition struct {
	amount  int
	keys    [][]byte
	outcome error // errEnded until the reply
	read    []int // the values to which it has added
}

func (s *scenario) addAlone(node string, a *addition) {
	a.outcome = errEnded
	s.machine(node).process.gateway.run(func(b *coordinator.Batch) {
		b.Submit(events.OpUpdate, a.request(a.keys[0]))
		b.Wait()
		answer, err := b.Outcome(0)
		a.outcome = err
		a.note(answer)
	})
}

func (s *scenario) addInTransaction(node string, a *addition) {
	t := &txn.Txn{Do: func(v *txn.View) error {
		a.read = nil
		for _, key := range a.keys {
			v.Submit(events.OpUpdate, a.request(key))
			answer, _ := v.Outcome(v.Len() - 1)
			a.note(answer)
		}
		return nil
	}}
	t.Add(a.keys...)

	a.outcome = errEnded
	g := s.machine(node).process.gateway
	g.run(func(b *coordinator.Batch) { a.outcome = g.transactions.Run(b, events.LevelQuorum, t) })
}

func (a *addition) request(key []byte) events.Request {
	return events.Request{Key: key, Update: events.UpdateAdd, Value: []byte(strconv.Itoa(a.amount))}
}

func (a *addition) note(answer events.Answer) {
	sum, _ := strconv.Atoi(string(answer.Value))
	a.read = append(a.read, sum-a.amount)
}

// checkAdditions returns an error unless the disks and the replies agree with some order of the additions, in which
// each is applied to all its keys once. One that has failed must be left out, and one with an unknown outcome may be.
func (s *scenario) checkAdditions(c stall, a, b *addition) error {
	for _, w := range []*addition{a, b} {
		isExcused := c.mayBeUnknown && errors.Is(w.outcome, events.ErrUnknown)
		if w.outcome != nil && c.duration < peerTimeout && !isExcused {
			return fmt.Errorf("a stall within the timeout has failed a write: %w", w.outcome)
		}
	}

	got := map[string]string{}
	for _, key := range s.bothKeys() {
		got[string(key)] = string(s.machine("n1").disk.records[string(key)].Value)
	}

	fits := func(order []*addition) bool {
		values := map[string]int{string(s.key): 100, string(s.other): 100}
		for _, w := range []*addition{a, b} {
			if !errors.Is(w.outcome, events.ErrUnknown) && slices.Contains(order, w) != (w.outcome == nil) {
				return false
			}
		}
		for _, w := range order {
			for i, key := range w.keys {
				if w.outcome == nil && w.read[i] != values[string(key)] {
					return false
				}
				values[string(key)] += w.amount
			}
		}
		return fmt.Sprint(values) == fmt.Sprint(got)
	}
	if !s.isSettled() || !slices.ContainsFunc([][]*addition{{}, {a}, {b}, {a, b}, {b, a}}, fits) {
		return fmt.Errorf("the keys are %v after %+v and %+v", got, *a, *b)
	}
	return nil
}

// A guest adds 1, and a client of another node adds 10.
func TestScenario_StalledGuest(t *testing.T) {
	// These outlast, in turn: a guest's wait for its coordinator, a hold, and a request.
	durations := []time.Duration{80 * time.Millisecond, 400 * time.Millisecond, 5 * time.Second}
	forEachStall(t, durations, func(c stall) bool {
		s := newCounters(t)
		own := &addition{amount: 1, keys: [][]byte{s.key}}
		rival := &addition{amount: 10, keys: own.keys}
		if !s.runStalled(t, c, func() { s.addAlone("n3", own) }, func() { s.addAlone(c.rivalAt, rival) }) {
			return false
		}

		// The third message is the coordinator's promise, on which the guest stores its record. If either stalls for
		// longer than a hold before a second owner has that record, the rival can build on it.
		c.mayBeUnknown = c.after == 3 && c.party != "n2" && c.duration > 250*time.Millisecond
		if err := s.checkAdditions(c, own, rival); err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		return true
	})
}

// A staged transaction adds 1 to both keys, while another node resolves an intent or adds 10.
func TestStalledCommit(t *testing.T) {
	// These outlast the wait for an intent, and a request.
	durations := []time.Duration{1500 * time.Millisecond, 3 * time.Second}
	for name, act := range map[string]func(s *scenario, node string, rival *addition){
		"resolver of the primary": func(s *scenario, node string, _ *addition) {
			s.machine(node).process.proposer.Resolve(s.key)
		},
		"resolver of the secondary": func(s *scenario, node string, _ *addition) {
			s.machine(node).process.proposer.Resolve(s.other)
		},
		"rival write": func(s *scenario, node string, rival *addition) {
			rival.keys = [][]byte{s.other}
			s.addAlone(node, rival)
		},
		"rival transaction": func(s *scenario, node string, rival *addition) {
			rival.keys = s.bothKeys()
			s.addInTransaction(node, rival)
		},
	} {
		t.Run(name, func(t *testing.T) {
			forEachStall(t, durations, func(c stall) bool {
				s := newCounters(t)
				own := &addition{amount: 1, keys: s.bothKeys()}
				rival := &addition{amount: 10}
				if !s.runStalled(t, c, func() { s.addInTransaction("n3", own) }, func() { act(s, c.rivalAt, rival) }) {
					return false
				}

				// A transaction whose locks the coordinator has not answered cannot tell whether it has committed, once
				// the rival has replaced all its keys.
				c.mayBeUnknown = len(rival.keys) == 2 && c.party == "n1" && c.after <= 3
				if err := s.checkAdditions(c, own, rival); err != nil {
					t.Fatalf("%+v: %v", c, err)
				}
				return true
			})
		})
	}
}
