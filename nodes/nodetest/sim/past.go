package sim

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/history/replay"
)

// This file checks that package replay reconstructs past states correctly from the nodes' history, which journal.go
// simulates. A past state is requested for a time on the expiry clocks, while the clients' operations are ordered by
// steps of the event loop. Samples of the clocks translate between the two.
//
// The clocks differ and history is dated only roughly, so a time corresponds to a range of steps, from due to last. A
// past state must have every write that was acknowledged before due, and none that was called after last. An operation
// is unknown if its client never learned whether it took effect.

// RunPast is like [RunTransactions] or [RunOneCopy] with transactions, on nodes that keep, merge and trim history. At
// the end it computes many past states, some with a node missing, and checks them against the clients' requests.
func RunPast(seed uint64, trace io.Writer) Result {
	s := newPast(seed, trace)
	s.simulate()
	return s.checkPast()
}

// RunPastThinned is like [RunPast], but each node has removed random keys from its older history; see [fold].
func RunPastThinned(seed uint64, trace io.Writer) Result {
	s := newPast(seed, trace)
	s.simulate()
	for _, m := range s.machines {
		m.disk.journal.fold(s)
	}
	return s.checkPast()
}

// RunPastClocks is like [RunPast] with expiry clocks that often disagree by seconds or hours.
func RunPastClocks(seed uint64, trace io.Writer) Result {
	s := newPast(seed, trace)
	p := &s.params
	p.think = faultPeriod / time.Duration(p.requests)
	if p.copies > 1 { // many transactions, on keys with different owners
		p.nodes = 5
		p.copies = pick(s, 2, 3)
		p.faultEvery = pick(s, 0, p.faultEvery)
		p.absence = 0 // no long outage
	}
	for range 1 + s.IntN(4) {
		s.after(s.upTo(faultPeriod), s.splitClocks)
	}
	s.simulate()
	return s.checkPast()
}

// splitClocks makes the expiry clocks disagree, by one of two faults on some of the machines. Either they pause
// together, or their wall clocks jump ahead in a way that their nodes mistake for a sleep of the machine.
func (s *Simulation) splitClocks() {
	// A pause of 0 selects the second fault, in which the clocks jump ahead by excess.
	pause := pick(s, 0, min(s.upTo(15*time.Second), faultPeriod-s.now))
	excess := s.upTo(pick(s, time.Minute, day))
	for _, i := range s.Perm(len(s.machines))[:1+s.IntN(len(s.machines)-1)] {
		switch m := s.machines[i]; {
		case !m.isServing(): // it is left alone
		case pause > 0:
			m.pause(pause)
		default:
			m.oversleep(excess)
		}
	}
}

// newPast returns a simulation with transactions, whose nodes keep history.
func newPast(seed uint64, trace io.Writer) *Simulation {
	s := newRun(seed, trace)
	p := &s.params
	if s.chance(0.3) {
		s.oneCopy(p)
	}
	s.withTransactions(p)

	p.history = true
	p.merges = pick(s, 0.1, 0.5)
	p.trims = pick(s, 0, 0, 0.02)
	p.requests = 60
	p.unknown = math.MaxInt // clients keep writing: the limit is only for [Judge], which does not check these runs
	p.within = faultPeriod  // the map may change at any time
	p.think = pick(s, 100*time.Millisecond, 500*time.Millisecond, 3*time.Second)
	p.mix = mix{put: 50, get: 20, delete: 20, create: 10} // each value identifies its write

	for t := time.Duration(0); t < faultPeriod+quietPeriod; t += 50 * time.Millisecond {
		s.after(t, s.sampleClocks)
	}
	return s
}

// clockSample is the range of the running nodes' expiry clocks at one step.
type clockSample struct{ step, slowest, fastest int64 }

// sampleClocks records the range of the expiry clocks at the current step.
func (s *Simulation) sampleClocks() {
	// [RunPastTrueTime] requests past states by the simulation's true time, instead of by the expiry clocks. The range
	// is then the true time, give or take the error that history may have.
	if s.byTrueTime {
		now := s.trueTime().UnixMilli()
		s.samples = append(s.samples, clockSample{s.steps, now - wallTolerance, now + wallTolerance})
		return
	}

	c := clockSample{step: s.steps, slowest: math.MaxInt64}
	for _, m := range s.machines {
		if p := m.process; p != nil && !p.expiryClock.Begun().IsZero() {
			now := p.expiryClock.Now().UnixMilli()
			c.slowest = min(c.slowest, now)
			c.fastest = max(c.fastest, now)
		}
	}
	if c.fastest > 0 {
		s.samples = append(s.samples, c)
	}
}

// checkPast computes and checks the states at random times.
func (s *Simulation) checkPast() (r Result) {
	for _, m := range s.machines {
		m.logJournal()
	}

	operations := s.history // of the clients, not the history that the nodes keep
	effects := effectsOf(operations)
	for i := range 100 {
		// Prefer the first third of the samples, which covers the period of faults.
		clocks := s.samples[s.IntN(len(s.samples)/pick(s, 1, 3, 3))]
		// Alternate between the slowest and the fastest clock, and add up to the 50 ms that lie between two samples.
		at := []int64{clocks.slowest, clocks.fastest}[i%2] + s.Int64N(50)
		// Often leave out a node, or select a single key.
		missing := pick(s, "", s.machines[s.IntN(len(s.machines))].name)
		only := pick(s, "", "", key(s.IntN(maxKeys))) // a third of the time
		past := pastState{effects: effects, values: s.stateAt(at, only, missing)}
		past.due, past.last = s.stepsAround(at)
		r.PastValues += len(past.values)
		if fault := past.check(operations); fault != "" {
			r.Violations = append(r.Violations, fmt.Sprintf("at %d ms (steps %d to %d) without %q, %s",
				at-startMS, past.due, past.last, missing, fault))
		}
	}
	return r
}

// stepsAround translates the time at into steps. due is the last sampled step at which even the fastest expiry clock
// was more than [history.Precision] before that time. last is the first sampled step from which even the slowest clock
// stayed past it.
func (s *Simulation) stepsAround(at int64) (due, last int64) {
	for _, c := range s.samples {
		if c.fastest >= at-history.Precision.Milliseconds()-1 {
			break
		}
		due = c.step
	}
	last = math.MaxInt64
	for _, c := range slices.Backward(s.samples) {
		if c.slowest <= at {
			break
		}
		last = c.step
	}
	return due, last
}

// stateAt replays the history, and returns the state at the time at of each key for which that can be determined. If
// only is not empty, it selects that single key. The node called missing does not answer. stateAt returns nil if the
// replay fails.
func (s *Simulation) stateAt(at int64, only, missing string) map[string]State {
	cluster := replay.Cluster{Nodes: s.latestMap.Names(nil)}
	cluster.Query = func(node string, q history.Query) (history.Page, error) {
		if node == missing {
			return history.Page{}, events.ErrOwnerOffline
		}
		// In [RunPastTrueTime], at is a wall time, which must be translated to the node's expiry clock.
		if s.byTrueTime {
			return s.machine(node).queryByWallTime(q)
		}
		return s.machine(node).disk.journal.query(q)
	}

	// A key is absent unless the replay returns it, and is left out if the replay reports it as uncertain.
	values := map[string]State{}
	for k := range maxKeys {
		if only == "" || only == key(k) {
			values[key(k)] = State{}
		}
	}
	for r, err := range cluster.StateAt(at, replay.Selection{Prefix: []byte(only)}) {
		var uncertain *replay.UncertainError
		var gap *replay.GapError
		switch {
		// Too few owners of some keys have answered. If the replay has not returned such a key, it may have existed.
		case errors.As(err, &gap):
			maps.DeleteFunc(values, func(key string, s State) bool { return !s.Live && gap.Hides([]byte(key)) })
		case errors.As(err, &uncertain):
			for _, key := range uncertain.Keys {
				delete(values, string(key))
			}
		case err != nil:
			return nil
		default:
			value, _ := strconv.ParseInt(string(r.Value), 10, 64)
			values[string(r.Key)] = State{true, value}
		}
	}
	return values
}

// effect is the state in which an operation left one key, or found it.
type effect struct {
	op   *Operation
	part Part // of op, for that key
}

// effectsOf lists the effects of operations by key. Each key begins with one that makes it absent. A get has an effect
// too, which is not Written: it proves what the key held at that time.
func effectsOf(operations []Operation) map[string][]effect {
	effects := map[string][]effect{}
	for k := range maxKeys {
		effects[key(k)] = []effect{{&Operation{}, Part{Written: true}}}
	}
	for i, o := range operations {
		var parts []Part
		switch {
		case o.Kind == Get:
			parts = []Part{{Key: o.Key, After: State{o.Status == events.StatusFound, o.Answer.Value}}}
		case o.Kind == Delete:
			parts = []Part{{Key: o.Key, Written: true}}
		case o.Kind == Transact, o.Status == events.StatusUnchanged: // a create that has failed has no parts
			parts = o.Parts
		default: // a put or a create
			parts = []Part{{Key: o.Key, After: State{true, o.Value}, Written: true}}
		}
		for _, part := range parts {
			effects[part.Key] = append(effects[part.Key], effect{&operations[i], part})
		}
	}
	return effects
}

// precedes reports whether write e certainly took effect before other.
func (e effect) precedes(other effect) bool {
	acknowledgedBefore := !e.op.Unknown && e.op.Return < other.op.Call
	readByOther := e.part.After.Live && e.part.After == other.part.Before // no two writes store the same value
	return acknowledgedBefore || readByOther
}

// isOrPrecedesAll reports whether each of writes is e itself, or certainly came after e.
func (e effect) isOrPrecedesAll(writes []effect) bool {
	return allEffects(writes, func(w effect) bool { return w == e || e.precedes(w) })
}

// followsAll reports whether each of writes certainly came before e.
func (e effect) followsAll(writes []effect) bool {
	return allEffects(writes, func(w effect) bool { return w.precedes(e) })
}

func allEffects(effects []effect, holds func(effect) bool) bool {
	for _, e := range effects {
		if !holds(e) {
			return false
		}
	}
	return true
}

// pastState is a computed state. It must have the writes acknowledged before step due, and none called after last.
type pastState struct {
	effects   map[string][]effect
	values    map[string]State
	due, last int64
}

// check describes a wrong value or a partial transaction, if there is one.
func (p *pastState) check(operations []Operation) string {
	// Each known value needs a write that explains it.
	sources := map[string][]effect{}
	for k := range maxKeys {
		if value, known := p.values[key(k)]; known {
			sources[key(k)] = p.sources(key(k))
			if len(sources[key(k)]) == 0 {
				return fmt.Sprintf("%s has the wrong value %v", key(k), value)
			}
		}
	}

	// A transaction is partial if the state certainly has one of its writes, and certainly lacks another. A write that
	// was overwritten since counts as present.
	for i := range operations {
		var has, lacks bool
		for _, part := range operations[i].Parts {
			if candidates := sources[part.Key]; part.leavesRecord(&operations[i]) && len(candidates) > 0 {
				write := effect{&operations[i], part}
				has = has || write.isOrPrecedesAll(candidates)
				hasOtherValue := part.After != p.values[part.Key]
				lacks = lacks || (hasOtherValue && write.followsAll(candidates))
			}
		}
		if has && lacks {
			return fmt.Sprintf("%v has a part of %v", p.values, operations[i])
		}
	}
	return ""
}

// leavesRecord reports whether a state can show that transaction o has written the key. In a commit across sole owners,
// the delete of an absent key is only validated.
func (part Part) leavesRecord(o *Operation) bool {
	hasSoleOwner := !strings.Contains(part.Owners, ",")
	spansOwners := slices.ContainsFunc(o.Parts, func(other Part) bool { return other.Owners != part.Owners })
	changesNothing := !part.Before.Live && !part.After.Live
	return part.Written && !(hasSoleOwner && spansOwners && changesNothing)
}

// sources returns the writes that can explain the key's value in the state. Such a write stored that value, was called
// no later than step last, and had not certainly been replaced by step due.
func (p *pastState) sources(key string) (writes []effect) {
	for _, e := range p.effects[key] {
		replaces := func(later effect) bool {
			return !later.op.Unknown && later.op.Return < p.due && later.part.After != e.part.After && e.precedes(later)
		}
		storedValue := e.part.Written && e.part.After == p.values[key]
		if storedValue && e.op.Call <= p.last && !slices.ContainsFunc(p.effects[key], replaces) {
			writes = append(writes, e)
		}
	}
	return writes
}
