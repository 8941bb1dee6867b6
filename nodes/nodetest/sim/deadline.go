package sim

import (
	"bytes"
	"io"
	"time"

	"dht/events"
	"dht/events/cutoff"
)

// A write must not take effect long after its client has given up. It therefore carries a cutoff: a time on the
// receiving node's cutoff clock, after which that node refuses it. This file freezes nodes to provoke late writes, and
// records when each write's deadline has passed, for [Judge]. See docs/design/deadlines.md.

// RunFreezes is like [Run], but nodes freeze for longer than clients wait for an answer, and the clients keep writing.
// Keys have one copy or three, and some runs have transactions.
func RunFreezes(seed uint64, trace io.Writer) Result {
	s := newRun(seed, trace)

	p := &s.params
	p.copies = 3
	if s.chance(0.4) {
		s.oneCopy(p)
		p.changes = pick(s, 0, 0, 1)
	}

	// After p.unknown writes with an unknown outcome, a client only reads. The limit is low because each such write may
	// double the work of checking the run.
	p.keys = 1
	p.unknown = 3
	if s.chance(0.4) {
		s.withTransactions(p)
		p.unknown = 2
	}

	// Freezes replace the random faults and outages. Duplicated messages and values with a TTL are off too. No client
	// is a plain one, because such a client sends no cutoffs.
	p.duplicate = 0
	p.faultEvery = 0
	p.absence = 0
	p.plain = 0
	p.expiring = 0

	// Most requests go through an entry node, which forwards them to the owners.
	p.viaEntry = 0.6
	p.clients = 3
	p.requests = 60
	p.think = pick(s, 50*time.Millisecond, faultPeriod/60)
	// Let a client's later messages pass a delayed one, so that an old write can arrive after a newer one.
	p.overtakes = true
	// These are the mixes of requests that have both puts and deletes.
	p.mix = pick(s, mixes[0], mixes[4], mixes[5])

	// For some seeds, have many guests: owners that propose a write themselves, instead of forwarding it.
	s.favorGuests()
	s.after(time.Second, s.freeze)
	return s.simulate()
}

// RunRecalls lets machines freeze briefly and often, while Redis clients count through nodes that forward their writes.
// A write that was recalled wrongly would count twice.
func RunRecalls(seed uint64, trace io.Writer) Result {
	s := newRun(seed, trace)

	p := &s.params
	p.nodes = pick(s, 3, 3, 4)
	p.copies = 3
	p.minCopies = pick(s, 1, 3)
	p.maxCopies = 3
	if p.minCopies == 1 {
		p.diskLoss = 0 // the node would wait for an operator
	}
	p.keys = pick(s, 1, 3)
	p.unknown = 3
	p.offers.contendedFor = time.Minute
	p.offers.allContended = true // so that the nodes are no guests
	p.plain = 0
	p.expiring = 0
	p.loss = 0
	p.duplicate = 0
	p.delay = min(p.delay, 5*time.Millisecond)
	p.faultEvery = pick(s, 0, 4*time.Second)

	p.viaEntry = 1
	p.onlyRedis = true
	p.clients = 3
	p.requests = 60
	p.think = faultPeriod / 120
	p.clientsFrom = time.Second
	p.mix = pick(s, mixes[0], mix{add: 70, get: 30})

	s.after(0, func() { s.network.tap = s.freezeOnForward })
	return s.simulate()
}

// freezeOnForward sometimes stops a node just before or after it has executed a write that another one has forwarded.
func (s *Simulation) freezeOnForward(l link, op events.Op, request, answer []byte) {
	isRecallable := op.Writes() && answer == nil && bytes.Contains(request, []byte(`"until"`))
	if !isRecallable || s.now >= faultPeriod || !s.chance(0.15) {
		return
	}

	m := s.machine(l.to)
	s.after(s.upTo(4*s.params.delay+2*s.params.sync+time.Microsecond), func() {
		if d := min(s.upTo(time.Second), faultPeriod-s.now); d > 0 && m.isServing() {
			m.log(m.name, "is frozen for %v", d)
			m.suspend(d)
		}
	})
}

// freeze stops a random machine for up to 8 seconds, and reschedules itself.
func (s *Simulation) freeze() {
	if s.now >= faultPeriod {
		return
	}
	d := min(s.upTo(8*time.Second), faultPeriod-s.now)
	s.after(d+s.about(time.Second), s.freeze)

	switch m := s.machines[s.IntN(len(s.machines))]; {
	// A machine that is down, not serving or already stopped is left alone.
	case !m.isServing():
	case s.chance(0.5):
		// The whole machine sleeps. Its monotonic clock stops, and its wall clock runs on.
		m.sleep(d)
	default:
		// Only the process stops, as with SIGSTOP. All clocks run on.
		m.log(m.name, "is frozen for %v", d)
		m.suspend(d)
	}
}

// operationID identifies a write by its client and the step at which it began.
type operationID struct {
	client int
	call   int64
}

// deadlineOf returns a function to call when the deadline of o has passed; see [Operation.Deadline]. o must begin now.
// The function records nothing if a cutoff clock has been wrong since o began, because deadlines are documented not to
// hold then.
func (s *Simulation) deadlineOf(o *Operation) (pass func()) {
	id := operationID{o.Client, o.Call}
	begun := s.now
	return func() {
		if s.deadlines[id] == 0 && begun >= s.cutoffsWrongUntil {
			s.deadlines[id] = s.steps
		}
	}
}

// distortCutoffs records that the cutoff clock of a suspended machine does not measure its suspension. Deadlines are
// not checked until some seconds after the machine wakes, because other processes may still use a reading of its clock
// from before the suspension.
func (m *machine) distortCutoffs() {
	m.cutoffsWrongUntil = max(m.cutoffsWrongUntil, m.wakes+10*time.Second)
}

// willNoticePause reports whether the node is suspended for so long that it must refuse the writes that arrive now.
// m.suspended and m.wakes are the beginning and the end of the suspension. A node notices a pause if it has not read
// its cutoff clock for more than two seconds: the heartbeat interval, plus the second that [cutoff.Clock.Tick] allows.
func (m *machine) willNoticePause() bool {
	return m.now < m.wakes && m.wakes-m.suspended > 2*time.Second+time.Millisecond
}

// sendClockToClients delivers the clock reading of a heartbeat to the clients that the machine reaches.
func (m *machine) sendClockToClients(reading events.Instant) {
	for _, c := range m.clients {
		if !m.network.cuts[link{m.name, c.name}] {
			m.after(m.params.delay+m.distance(m.name)+m.distance(c.name), func() {
				c.clockOf(m.name).Observe(reading, c.cutoffs.Now())
			})
		}
	}
}

// clockOf returns the client's estimate of a node's cutoff clock.
func (c *client) clockOf(node string) *cutoff.Remote {
	if c.clocks[node] == nil {
		c.clocks[node] = &cutoff.Remote{}
	}
	return c.clocks[node]
}

// withCutoffs translates the cutoff of r from the client's clock to the clock of each of nodes. The first node's cutoff
// goes in Cutoff, and the others in OtherCutoffs.
func (c *client) withCutoffs(r events.Request, nodes ...string) events.Request {
	if local := r.Cutoff; local != 0 {
		r.Cutoff = c.clockOf(nodes[0]).Translate(local)
		for _, node := range nodes[1:] {
			r.OtherCutoffs = append(r.OtherCutoffs, c.clockOf(node).Translate(local))
		}
	}
	return r
}
