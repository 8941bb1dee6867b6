package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/txn"
)

// Values with a TTL are not part of the linearizability check. Clients poll them instead, and this file checks that
// none returns after it has expired, and that none expires early or late. Nodes decide that by their expiry clocks
// (docs/design/clocks.md), which can be right only if enough wall clocks are. Three fields of [Simulation] record when
// the checks of the times must be skipped or relaxed:
//
//   - misled: wrong wall clocks may have moved the expiry clocks, so no time is checked.
//   - blurred: a node with a wrong wall clock has started its expiry clock from a message, so the tolerance is larger.
//   - pausedTo: until this time a machine may not have noticed that it was paused.
//
// A step is a count of the simulation's events, and orders the operations. A step of 0 means not yet.

// expiring is a value with a TTL, written once under its own key. After any client has found it expired, it must never
// be read again, regardless of clocks.
type expiring struct {
	key    string
	ttl    time.Duration
	put    time.Duration // when the put was sent
	stored int64         // the step at which the put was acknowledged
	gone   int64         // the step at which a get first found it expired
	acked  time.Duration // the time of stored
	unsure bool          // a machine that had not noticed its pause may have computed its expiry time
}

const expiringPrefix = "e"

// putExpiring puts a value with a TTL, and has clients poll it.
func (s *Simulation) putExpiring() {
	ttl := pick(s, 200*time.Millisecond, time.Second, 5*time.Second, 20*time.Second)
	if s.params.ttls {
		s.commitExpiring(ttl)
		return
	}

	v := s.newExpiring(ttl)
	c := s.clients[s.IntN(len(s.clients))]
	c.do(Operation{Client: c.number, Key: v.key, Kind: Put, Value: 1 + s.Int64N(1e9)}, func() {})
	s.poll(v)
}

func (s *Simulation) newExpiring(ttl time.Duration) *expiring {
	v := &expiring{key: fmt.Sprint(expiringPrefix, len(s.ttlValues)), ttl: ttl, put: s.now, unsure: s.now < s.pausedTo}
	s.ttlValues = append(s.ttlValues, v)
	return v
}

// commitExpiring is like putExpiring for two values, which one transaction writes.
func (s *Simulation) commitExpiring(ttl time.Duration) {
	p := s.machines[s.IntN(len(s.machines))].process
	if p == nil || p.stopping || !p.serves {
		return
	}

	values := []*expiring{s.newExpiring(ttl), s.newExpiring(ttl)}
	t := &txn.Txn{Do: func(view *txn.View) error {
		for _, v := range values {
			s.putInTransaction(view, p.machine.name, []byte(v.key), 1+s.Int64N(1e9), ttl)
		}
		return nil
	}}
	for _, v := range values {
		t.Add([]byte(v.key))
		s.poll(v)
	}

	commit := func(b *coordinator.Batch) {
		if p.gateway.transactions.Run(b, events.LevelQuorum, t) != nil {
			return
		}
		for _, v := range values {
			put := Operation{Key: v.key, Kind: Put, Return: s.steps}
			s.checkExpiring(&put, &events.Answer{Status: events.StatusStored})
		}
	}
	p.after(0, func() { p.gateway.run(commit) })
}

// poll has random clients read v at intervals, one read at a time.
func (s *Simulation) poll(v *expiring) {
	// A read can cause a write, which would distort the count of tombstones at the end of the quiet period. So polling
	// stops well before that count, and pollExpiring resumes it afterwards.
	end := s.quietUntil()
	paused := s.now > faultPeriod+pollPeriod && s.now < end
	if paused || s.now > end+finalPeriod/2 {
		return
	}

	pause := min(s.about(v.ttl/2), 5*time.Second)
	if v.gone > 0 { // a bug could revive it at any restart
		pause = s.upTo(5 * time.Second)
	}
	s.after(pause, func() {
		c := s.clients[s.IntN(len(s.clients))]
		c.do(Operation{Client: c.number, Key: v.key, Kind: Get}, func() { s.poll(v) })
	})
}

// pollExpiring resumes polling all values with a TTL.
func (s *Simulation) pollExpiring() {
	for _, v := range s.ttlValues {
		s.poll(v)
	}
}

// checkExpiring reports whether o concerns a value with a TTL, and if so checks the answer.
func (s *Simulation) checkExpiring(o *Operation, a *events.Answer) bool {
	if !strings.HasPrefix(o.Key, expiringPrefix) {
		return false
	}

	v := s.expiringByKey(o.Key)
	switch {
	// A failed request shows nothing.
	case a.Code != "" && a.Code != events.ErrNotFound:
	case o.Kind == Put:
		if a.Status == events.StatusStored {
			v.stored = o.Return
			v.acked = s.now
			v.unsure = v.unsure || s.now < s.pausedTo
		}
	case v.stored == 0 || o.Call < v.stored: // the put may still have been in flight
	// A get that began after the value was found expired has returned it.
	case a.Status == events.StatusFound && v.gone > 0 && o.Call > v.gone:
		s.revived = append(s.revived, v.key)
	case a.Status == events.StatusFound:
		// The get began at most one timeout ago. The value is late if it had certainly expired by then.
		if called := s.now - timeout; called > v.acked+v.ttl+s.tolerance() && !s.misled && called > s.pausedTo {
			s.expiredLate = append(s.expiredLate, v.key)
		}
	// This is the first get that finds the value expired.
	case v.gone == 0:
		v.gone = o.Return
		// The value is early if its TTL has not passed yet, even when counted from the sending of the put.
		if s.now-v.put < v.ttl-s.tolerance() && !s.misled && !v.unsure {
			s.expiredEarly = append(s.expiredEarly, v.key)
		}
	}
	s.log("ending", "%s: %s %s", o, a.Status, a.Code)
	return true
}

func (s *Simulation) expiringByKey(key string) *expiring {
	for _, v := range s.ttlValues {
		if v.key == key {
			return v
		}
	}
	return nil
}

// tolerance returns how far the expiry clocks of two nodes may differ. Nodes that start in isolation differ as their
// wall clocks do. A node without a usable wall clock starts from another node's message, and lags by the age of that
// message: at most maxDelay if the run has late messages, and otherwise probeFor.
func (s *Simulation) tolerance() time.Duration {
	d := 25 * time.Millisecond
	if s.params.skew {
		d += 2 * maxSkew
	}
	switch {
	case s.blurred && s.params.hadLate:
		d += maxDelay
	case s.blurred:
		d += probeFor
	}
	return d
}

// noteWrongClocks disables the checks of expiry times if at least half of the nodes' wall clocks were wrong recently,
// since the correct ones cannot be identified then.
func (s *Simulation) noteWrongClocks() {
	const remembered = 30 * time.Second // how long a node uses a reading of another node's clock
	wrong := 0
	for _, m := range s.machines {
		wasWrong := m.sysClock.wrong > 0 && s.now-m.sysClock.wrong < remembered
		if m.sysClock.off != 0 || wasWrong {
			wrong++
		}
	}
	s.misled = s.misled || 2*wrong >= s.fewestNodes
}

// trackExpiryStart calls f. If that starts the node's expiry clock, it records whether wrong wall clocks were involved.
func (p *process) trackExpiryStart(f func()) {
	hadBegun := !p.expiryClock.Begun().IsZero()
	f()
	if hadBegun || p.expiryClock.Begun().IsZero() {
		return
	}

	m := p.machine
	m.log(m.name, "its expiry clock begins at %v", p.expiryClock.Now().Sub(m.trueTime()))
	m.blurred = m.blurred || m.sysClock.off != 0
	if !p.sawExpiryClock { // it started from wall clocks alone, and maybe very few
		m.misled = m.misled || slices.ContainsFunc(m.machines, func(m *machine) bool {
			return m.sysClock.off != 0 || m.sysClock.wrong > p.begun
		})
	}
}
