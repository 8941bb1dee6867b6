package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/heal"
	"dht/nodes/members"
	"dht/nodes/placement"
)

// RunHealing is like [Run], but the nodes remove one that stays down, and it rejoins when it returns. Machines are away
// for about as long as that takes, sleep, and are partitioned.
//
// The vote on a map is simulated, and succeeds even across a partition. So only package heal keeps a minority from
// removing a node.
func RunHealing(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.weather = s.forecast()
	w := &s.weather
	w.nodes, w.copies, w.keys = 4+s.IntN(2), 3, 1+s.IntN(3)
	w.healAfter = pick(s, 4*time.Second, 8*time.Second, 12*time.Second)
	w.changes, w.losses, w.absence, w.fresh, w.lent = 0, 0, 0, false, 0
	w.calm, w.loss = pick(s, 0, 0, 5*time.Second), min(w.loss, 0.05)
	w.requests, w.think = 40, longest/40
	s.after(s.upTo(3*time.Second), s.outage)
	s.after(0, s.observe)
	r := s.live()
	r.Removed, r.Wronged = s.removed, s.wronged
	for _, m := range s.machines {
		if s.law.Index(m.name) < 0 {
			r.Wronged = append(r.Wronged, m.name+" has not rejoined")
		}
	}
	return r
}

// outage takes a machine away or partitions the network, and reschedules itself.
func (s *Simulation) outage() {
	if s.now >= longest {
		return
	}
	s.after(s.about(12*time.Second), s.outage)
	d := min(s.weather.healAfter/2+s.upTo(2*s.weather.healAfter), longest-s.now)
	s.calmFrom = max(s.calmFrom, s.now+d+settles)
	order := s.Perm(len(s.machines))
	m := s.machines[order[0]]
	switch kind := s.IntN(5); {
	case m.life == nil || !m.life.serves || s.now < m.wakes:
	case kind == 0:
		m.crash()
		m.absent = s.now + d
		s.after(d, m.start)
	case kind == 1:
		m.sleep(d)
	case kind == 2: // one or two nodes against the rest
		at := 1 + s.IntN(2)
		s.partition(order[:at], order[at:], d)
	case kind == 3: // only some nodes lose sight of one
		s.partition(order[:1], order[1:2+s.IntN(2)], d)
	default: // the switch fails, and one node is the last to be connected again
		for i := 1; i < len(order); i++ {
			s.partition(order[i:i+1], order[i+1:], d)
		}
		s.partition(order[:1], order[1:], d+s.upTo(s.weather.healAfter))
	}
}

// partition cuts the links between two groups of machines for d. Clients still reach both.
func (s *Simulation) partition(some, others []int, d time.Duration) {
	var links []link
	for _, i := range some {
		for _, j := range others {
			a, b := s.machines[i].name, s.machines[j].name
			links = append(links, link{a, b}, link{b, a})
		}
	}
	s.cutLinks(links, d)
}

// witness is the ground truth about which nodes a process could reach. The healer's decisions are checked against it.
type witness struct {
	heard  map[string]time.Duration // when a message from each node last arrived
	silent map[string]time.Duration // for how long it has been awake and in a majority since then
	// agreed holds, for each queried node, the nodes that were really overdue for it at the last query.
	agreed map[string][]string
}

func (w *witness) hear(from string, now time.Duration) {
	if w.heard != nil {
		w.heard[from], w.silent[from] = now, 0
	}
}

// observe advances the downtime counts of all witnesses.
func (s *Simulation) observe() {
	const every, recently = 250 * time.Millisecond, 3 * time.Second
	s.after(every, s.observe)
	for _, m := range s.machines {
		l := m.life
		if l == nil || s.now < m.wakes {
			continue
		}
		names, heard := l.node.Map().Names(nil), 0
		for _, name := range names {
			if at, ever := l.witness.heard[name]; name == m.name || ever && s.now-at <= recently {
				heard++
			}
		}
		if heard > len(names)/2 {
			for _, name := range names {
				l.witness.silent[name] += every
			}
		}
	}
}

// overdue lists the nodes that the process may agree to remove. The margin allows for one tick of the healer's count
// to overlap a period of isolation.
func (l *life) overdue() (names []string) {
	for name, d := range l.witness.silent {
		if name != l.machine.name && d >= l.machine.weather.healAfter-3*time.Second {
			names = append(names, name)
		}
	}
	return names
}

// startHealer runs package heal in a process, as the host of a real node does.
func (l *life) startHealer() {
	m := l.machine
	l.witness = witness{map[string]time.Duration{}, map[string]time.Duration{}, map[string][]string{}}
	l.healer = heal.New(heal.Options{Node: l.node, After: m.weather.healAfter, Log: slog.New(slog.DiscardHandler),
		Listens: func(string) bool { return true }, Ask: l.askInfo, Propose: l.proposeMap,
		Removals: m.disk.listRemovals,
		Save:     func(r events.Removal) error { m.disk.saveRemovals(r); return nil },
		Wait: func(context.Context) error {
			return l.heals.await(func(then func()) { l.after(events.BeatEvery, then) })
		}})
	l.heals = newRoutine(func() { l.healer.Run(context.Background()) })
	l.heals.resume()
}

// describe completes the node's info.
func (l *life) describe(info *events.Info) {
	if l.healer != nil {
		info.Healing, info.Disk = l.healer.Report(), events.Disk{Free: 1 << 30, Size: 1 << 30}
	}
}

func (l *life) askInfo(_ context.Context, name string) (info events.Info, err error) {
	m, to := l.machine, l.machine.machine(name)
	delete(l.witness.agreed, name)
	if to == m {
		l.witness.agreed[name] = l.overdue()
		return l.node.Info(), nil
	}
	err = errors.New("no answer in time")
	ended := l.heals.await(func(then func()) {
		waits := true
		end := func(f func()) {
			if waits {
				waits = false
				f()
				then()
			}
		}
		l.after(patience, func() { end(func() {}) })
		m.network.carry(m.name, name, func() {
			if other := to.life; other != nil && other.serves {
				other.do(func() {
					answer, overdue := other.node.Info(), other.overdue()
					m.network.carry(name, m.name, func() {
						l.do(func() { end(func() { info, err, l.witness.agreed[name] = answer, nil, overdue }) })
					})
				})
			}
		})
	})
	return info, errors.Join(err, ended)
}

// proposeMap makes next the newest map, unless another one was decided first, and checks any removal.
func (l *life) proposeMap(_ context.Context, member string, next events.Cluster) error {
	s := l.machine.Simulation
	via := s.machine(member).life
	if l.heals.ended || via == nil || s.now < via.asleep || via.node.Map().ID() != s.law.ID() ||
		next.Epoch != s.law.Epoch()+1 || !s.accept(next) {
		return events.ErrUnknown
	}
	before := s.law
	s.law, s.fewestNodes = lawOf(next).After(before), min(s.fewestNodes, len(next.Nodes))
	s.noteWrongClocks()
	s.log(member, "begins with map %s for %s: %v", s.law.ID(), l.machine.name, next.Nodes)
	for _, name := range before.Names(nil) {
		if s.law.Index(name) >= 0 {
			continue
		}
		s.removed++
		agreed := slices.DeleteFunc(before.Names(nil), func(n string) bool {
			return !slices.Contains(l.witness.agreed[n], name)
		})
		if len(agreed) <= before.Len()/2 {
			s.wronged = append(s.wronged, fmt.Sprintf("%s was removed, but only %v had missed it", name, agreed))
		}
	}
	return via.node.AdoptMap(s.law, []*placement.Map{})
}

// setAsideIfRemoved restarts a node with an empty disk once it has learned of its removal. It reports whether it did.
func (l *life) setAsideIfRemoved() bool {
	select {
	case err := <-l.node.Obsolete():
		m := l.machine
		m.lose()
		if obsolete, ok := errors.AsType[*members.ObsoleteError](err); ok {
			m.disk.maps = obsolete.Maps
		}
		m.after(0, m.start)
		return true
	default:
		return false
	}
}

// saveRemovals keeps the newest record of each node, like the replicated settings.
func (d *disk) saveRemovals(list ...events.Removal) {
	for _, r := range list {
		if old := d.removals[r.Node]; r.Epoch > old.Epoch || r.Epoch == old.Epoch && r.Closed {
			d.removals[r.Node] = r
		}
	}
}

func (d *disk) listRemovals() (list []events.Removal) {
	for _, name := range slices.Sorted(maps.Keys(d.removals)) {
		list = append(list, d.removals[name])
	}
	return list
}
