package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dht/events"
)

// lent is a value that ends. It is put once, under a key of its own: whoever has seen that it is gone must not see it
// again, whatever clocks say.
type lent struct {
	key    string
	ttl    time.Duration
	put    time.Duration // when it was asked for
	stored int64         // when that was answered
	gone   int64         // when somebody was first told so
	acked  time.Duration // the time of stored
	unsure bool          // a machine that had not noticed its pause may have computed its expiry time
}

const lentKey = "e"

// lend puts a value that ends, and has clients look at it until the run is over.
func (s *Simulation) lend() {
	ttl := pick(s, 200*time.Millisecond, time.Second, 5*time.Second, 20*time.Second)
	l := &lent{key: fmt.Sprint(lentKey, len(s.lents)), ttl: ttl, put: s.now, unsure: s.now < s.pausedTo}
	s.lents = append(s.lents, l)
	c := s.clients[s.IntN(len(s.clients))]
	c.do(Operation{Client: c.number, Key: l.key, Kind: Put, Value: 1 + s.Int64N(1e9)}, func() {})
	s.lookAt(l)
}

func (s *Simulation) lookAt(l *lent) {
	if end := s.quietUntil(); s.now > longest+looked && s.now < end || s.now > end+afterwards/2 { // see tombstones
		return
	}
	pause := min(s.about(l.ttl/2), 5*time.Second)
	if l.gone > 0 { // it may come back whenever a node starts
		pause = s.upTo(5 * time.Second)
	}
	s.after(pause, func() {
		c := s.clients[s.IntN(len(s.clients))]
		c.do(Operation{Client: c.number, Key: l.key, Kind: Get}, func() { s.lookAt(l) })
	})
}

// lookAtLent has somebody look at all of them once more.
func (s *Simulation) lookAtLent() {
	for _, l := range s.lents {
		s.lookAt(l)
	}
}

// isLent reports whether an operation is about a value that ends, and notes what it was answered.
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
	case l.stored == 0 || o.Call < l.stored: // it may have been on its way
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

// tolerance is how far the expiry clocks of two nodes may differ: nodes that begin without hearing each other differ as
// their wall clocks do, and a node without a usable wall clock is behind by the age of the report that it began with.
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

// noteWrongClocks ends the checks of expiry times when half of the nodes' wall clocks have been wrong recently: nothing
// can tell those from the right ones.
func (s *Simulation) noteWrongClocks() {
	const remembered = 30 * time.Second // for so long a node counts a reading of another's clock
	wrong := 0
	for _, m := range s.machines {
		if m.watch.off != 0 || m.watch.wrong > 0 && s.now-m.watch.wrong < remembered {
			wrong++
		}
	}
	s.misled = s.misled || 2*wrong >= s.fewestNodes
}

// begins calls f, and notes what the node had to go by if its expiry clock begins in f.
func (l *life) begins(f func()) {
	hadBegun := !l.calendar.Begun().IsZero()
	if f(); hadBegun || l.calendar.Begun().IsZero() {
		return
	}
	m := l.machine
	m.log(m.name, "its expiry clock begins at %v", l.calendar.Now().Sub(m.right()))
	m.blurred = m.blurred || m.watch.off != 0
	if !l.heardDate { // only wall clocks, and maybe very few
		m.misled = m.misled || slices.ContainsFunc(m.machines, func(m *machine) bool {
			return m.watch.off != 0 || m.watch.wrong > l.begun
		})
	}
}
