package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dht/events"
)

// lent is a value with a TTL, written once under its own key. After any client has found it expired, it must never be
// read again, regardless of clocks.
type lent struct {
	key    string
	ttl    time.Duration
	put    time.Duration // when the put was sent
	stored int64         // the step at which the put was acknowledged
	gone   int64         // the step at which a get first found it expired
	acked  time.Duration // the time of stored
	unsure bool          // a machine that had not noticed its pause may have computed its expiry time
}

const lentKey = "e"

// lend puts a value with a TTL, and has clients poll it.
func (s *Simulation) lend() {
	ttl := pick(s, 200*time.Millisecond, time.Second, 5*time.Second, 20*time.Second)
	l := &lent{key: fmt.Sprint(lentKey, len(s.lents)), ttl: ttl, put: s.now, unsure: s.now < s.pausedTo}
	s.lents = append(s.lents, l)
	c := s.clients[s.IntN(len(s.clients))]
	c.do(Operation{Client: c.number, Key: l.key, Kind: Put, Value: 1 + s.Int64N(1e9)}, func() {})
	s.lookAt(l)
}

func (s *Simulation) lookAt(l *lent) {
	// A read can cause a write, so polling pauses before tombstones are counted.
	if end := s.quietUntil(); s.now > longest+looked && s.now < end || s.now > end+afterwards/2 {
		return
	}
	pause := min(s.about(l.ttl/2), 5*time.Second)
	if l.gone > 0 { // a bug could revive it at any restart
		pause = s.upTo(5 * time.Second)
	}
	s.after(pause, func() {
		c := s.clients[s.IntN(len(s.clients))]
		c.do(Operation{Client: c.number, Key: l.key, Kind: Get}, func() { s.lookAt(l) })
	})
}

// lookAtLent resumes polling all values with a TTL.
func (s *Simulation) lookAtLent() {
	for _, l := range s.lents {
		s.lookAt(l)
	}
}

// isLent reports whether o concerns a value with a TTL, and if so checks the answer.
func (s *Simulation) isLent(o *Operation, a *events.Answer) bool {
	if !strings.HasPrefix(o.Key, lentKey) {
		return false
	}
	l := s.lentAs(o.Key)
	switch {
	case a.Code != "" && a.Code != events.ErrNotFound:
	case o.Kind == Put:
		if a.Status == events.StatusStored {
			l.stored, l.acked = o.Return, s.now
			l.unsure = l.unsure || s.now < s.pausedTo
		}
	case l.stored == 0 || o.Call < l.stored: // the put may still have been in flight
	case a.Status == events.StatusFound && l.gone > 0 && o.Call > l.gone:
		s.again = append(s.again, l.key)
	case a.Status == events.StatusFound:
		if called := s.now - timeout; called > l.acked+l.ttl+s.tolerance() && !s.misled && called > s.pausedTo {
			s.late = append(s.late, l.key)
		}
	case l.gone == 0:
		l.gone = o.Return
		if s.now-l.put < l.ttl-s.tolerance() && !s.misled && !l.unsure {
			s.early = append(s.early, l.key)
		}
	}
	s.log("ending", "%s: %s %s", o, a.Status, a.Code)
	return true
}

func (s *Simulation) lentAs(key string) *lent {
	for _, l := range s.lents {
		if l.key == key {
			return l
		}
	}
	return nil
}

// tolerance returns how far the expiry clocks of two nodes may differ. Nodes that start in isolation differ as their
// wall clocks do, and a node without a usable wall clock lags by the age of the report that it started from.
func (s *Simulation) tolerance() time.Duration {
	d := 25 * time.Millisecond
	if s.weather.skew {
		d += 2 * maxSkew
	}
	switch {
	case s.blurred && s.weather.hadLate:
		d += latest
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
		if m.watch.off != 0 || m.watch.wrong > 0 && s.now-m.watch.wrong < remembered {
			wrong++
		}
	}
	s.misled = s.misled || 2*wrong >= s.fewestNodes
}

// begins calls f. If that starts the node's expiry clock, it records whether wrong wall clocks were involved.
func (l *life) begins(f func()) {
	hadBegun := !l.calendar.Begun().IsZero()
	if f(); hadBegun || l.calendar.Begun().IsZero() {
		return
	}
	m := l.machine
	m.log(m.name, "its expiry clock begins at %v", l.calendar.Now().Sub(m.right()))
	m.blurred = m.blurred || m.watch.off != 0
	if !l.heardDate { // it started from wall clocks alone, and maybe very few
		m.misled = m.misled || slices.ContainsFunc(m.machines, func(m *machine) bool {
			return m.watch.off != 0 || m.watch.wrong > l.begun
		})
	}
}
