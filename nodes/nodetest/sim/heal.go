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

// Healing is the automatic removal of a node that stays down. This file runs package heal in the simulated nodes, and
// checks each removal: a majority must really have missed that node for long enough, which a [witness] measures.

// RunHealing is like [Run], but with healing: the nodes remove a node that stays down, and that node rejoins when it
// returns. Machines crash, sleep or are partitioned, each for about as long as it takes to be removed.
//
// The vote on a map is simulated. It succeeds if most voters are running, even if a partition separates them. So only
// package heal keeps a minority from removing a node.
func RunHealing(seed uint64, trace io.Writer) Result {
	s := newRun(seed, trace)

	p := &s.params
	p.nodes = 4 + s.IntN(2)
	p.copies = 3
	p.keys = 1 + s.IntN(3)
	p.healAfter = pick(s, 4*time.Second, 8*time.Second, 12*time.Second)

	// Turn off most of the usual faults, because [Simulation.outage] injects the ones that matter here.
	p.changes = 0
	p.diskLoss = 0
	p.absence = 0
	p.fresh = false
	p.expiring = 0
	p.faultEvery = pick(s, 0, 0, 5*time.Second)
	p.loss = min(p.loss, 0.05)

	p.requests = 40
	p.think = faultPeriod / 40

	s.after(s.upTo(3*time.Second), s.outage)
	s.after(0, s.observe)

	r := s.simulate()
	for _, m := range s.machines {
		if s.latestMap.Index(m.name) < 0 {
			r.Violations = append(r.Violations, m.name+" has not rejoined")
		}
	}
	return r
}

// outage takes a machine away or partitions the network, and reschedules itself.
func (s *Simulation) outage() {
	if s.now >= faultPeriod {
		return
	}
	s.after(s.about(12*time.Second), s.outage)

	// The outage lasts from half to two and a half times healAfter, so that some end in a removal and some do not.
	d := min(s.params.healAfter/2+s.upTo(2*s.params.healAfter), faultPeriod-s.now)
	// Requests may fail or be slow until the cluster has recovered from this outage.
	s.healthyFrom = max(s.healthyFrom, s.now+d+recoveryTime)

	order := s.Perm(len(s.machines))
	m := s.machines[order[0]]
	switch kind := s.IntN(5); {
	case !m.isServing():
	case kind == 0:
		m.crash()
		m.absentUntil = s.now + d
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
		s.partition(order[:1], order[1:], d+s.upTo(s.params.healAfter))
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
	lastSeen map[string]time.Duration // when a message from each node last arrived
	downtime map[string]time.Duration // for how long it has been awake and in a majority since then
	// overdueAt holds the result of [process.overdue] at each node, as of the healer's last query to it.
	overdueAt map[string][]string
}

// received notes a heartbeat from a node. The maps are nil while the process runs no healer.
func (w *witness) received(from string, now time.Duration) {
	if w.lastSeen != nil {
		w.lastSeen[from] = now
		w.downtime[from] = 0
	}
}

// observe advances the downtime counts of all witnesses.
func (s *Simulation) observe() {
	const every, recently = 250 * time.Millisecond, 3 * time.Second
	s.after(every, s.observe)
	for _, m := range s.machines {
		p := m.process
		if p == nil || m.isSuspended() {
			continue
		}

		names := p.node.Map().Names(nil)
		reachable := 0
		for _, name := range names {
			at, ever := p.witness.lastSeen[name]
			seenRecently := ever && s.now-at <= recently
			if name == m.name || seenRecently {
				reachable++
			}
		}

		// Time counts only while this process reaches a majority.
		if reachable > len(names)/2 {
			for _, name := range names {
				p.witness.downtime[name] += every
			}
		}
	}
}

// isSuspended reports whether the whole machine sleeps or is paused.
func (m *machine) isSuspended() bool { return m.now < m.wakes }

// overdue lists the nodes that the process has really missed for long enough, and so may agree to remove. It accepts
// three seconds less than healAfter. The healer counts in ticks, and one tick may overlap a period in which the process
// reached no majority, which the witness does not count.
func (p *process) overdue() (names []string) {
	for name, d := range p.witness.downtime {
		if name != p.machine.name && d >= p.machine.params.healAfter-3*time.Second {
			names = append(names, name)
		}
	}
	return names
}

// startHealer runs package heal in a process, as the server of a real node does.
func (p *process) startHealer() {
	m := p.machine
	p.witness = witness{map[string]time.Duration{}, map[string]time.Duration{}, map[string][]string{}}
	p.healer = heal.New(heal.Options{Node: p.node, Log: slog.New(slog.DiscardHandler),
		After:   func() time.Duration { return m.params.healAfter },
		Listens: func(string) bool { return true }, Ask: p.askInfo, Propose: p.proposeMap,
		Removals: m.disk.listRemovals,
		Save: func(r events.Removal) error {
			m.disk.saveRemovals(r)
			return nil
		},
		Wait: func(context.Context) error {
			return p.healerRoutine.await(func(then func()) { p.after(events.BeatEvery, then) })
		}})
	p.healerRoutine = newRoutine(func() { p.healer.Run(context.Background()) })
	p.healerRoutine.resume()
}

// describe completes the node's info.
func (p *process) describe(info *events.Info) {
	if p.healer != nil {
		info.Healing = p.healer.Report()
		info.Disk = events.Disk{Free: 1 << 30, Size: 1 << 30}
	}
}

// askInfo requests a node's info for the healer, and blocks its routine until the answer or the timeout. With the
// answer, it records which nodes were really overdue for that node.
func (p *process) askInfo(_ context.Context, name string) (events.Info, error) {
	to := p.machine.machine(name)
	delete(p.witness.overdueAt, name)
	if to == p.machine {
		p.witness.overdueAt[name] = p.overdue()
		return p.node.Info(), nil
	}

	var answer events.Info
	var overdue []string
	err := p.roundTrip(to, func(other *process) {
		answer = other.node.Info()
		overdue = other.overdue()
	})
	if err != nil {
		return events.Info{}, err
	}
	p.witness.overdueAt[name] = overdue
	return answer, nil
}

var errNoReply = errors.New("no answer in time")

// roundTrip sends a message to a machine, whose process calls serve and replies. It blocks the healer's routine until
// the reply arrives, and fails after a timeout.
func (p *process) roundTrip(to *machine, serve func(*process)) error {
	from := p.machine
	result := errNoReply
	stopped := p.healerRoutine.await(func(resume func()) {
		pending := true
		finishOnce := func(err error) {
			if pending {
				pending = false
				result = err
				resume()
			}
		}
		onReply := func() { p.do(func() { finishOnce(nil) }) }

		p.after(peerTimeout, func() { finishOnce(errNoReply) })
		from.network.deliver(from.name, to.name, func() {
			if other := to.process; other != nil && other.serves {
				other.do(func() {
					serve(other)
					from.network.deliver(to.name, from.name, onReply)
				})
			}
		})
	})
	return errors.Join(result, stopped)
}

// proposeMap makes next the newest map, unless another one was decided first, and checks any removal. The healer of p
// proposes it through the node called member.
func (p *process) proposeMap(_ context.Context, member string, next events.Cluster) error {
	s := p.machine.Simulation
	via := s.machine(member).process
	viaIsReady := via != nil && s.now >= via.asleepUntil && via.node.Map().ID() == s.latestMap.ID()
	isValid := !p.healerRoutine.ended && viaIsReady && next.Epoch == s.latestMap.Epoch()+1
	if !isValid || !s.accept(next) { // the vote counts running machines, reachable or not
		return events.ErrUnknown
	}

	before := s.latestMap
	s.latestMap = mustParseMap(next).After(before)
	s.fewestNodes = min(s.fewestNodes, len(next.Nodes))
	s.noteWrongClocks()
	s.log(member, "begins with map %s for %s: %v", s.latestMap.ID(), p.machine.name, next.Nodes)

	// A majority of the old map must have found each removed node overdue.
	for _, name := range before.Names(nil) {
		if s.latestMap.Index(name) >= 0 {
			continue
		}
		s.removed++
		agreed := slices.DeleteFunc(before.Names(nil), func(n string) bool {
			return !slices.Contains(p.witness.overdueAt[n], name)
		})
		if len(agreed) <= before.Len()/2 {
			s.violations = append(s.violations, fmt.Sprintf("%s was removed, but only %v had missed it", name, agreed))
		}
	}

	return via.node.AdoptMap(s.latestMap, []*placement.Map{})
}

// setAsideIfRemoved restarts a node with an empty disk once it has learned of its removal. It reports whether it did.
func (p *process) setAsideIfRemoved() bool {
	select {
	case err := <-p.node.Obsolete():
		m := p.machine
		m.loseDisk()
		if obsolete, ok := errors.AsType[*members.ObsoleteError](err); ok {
			m.disk.maps = obsolete.Maps
		}
		m.after(0, m.start)
		return true
	default:
		return false
	}
}

// saveRemovals keeps the newest removal of each node, as the replicated settings do. Of two with the same epoch, the
// closed one wins, which says that the node has rejoined or must not.
func (d *disk) saveRemovals(list ...events.Removal) {
	for _, r := range list {
		old := d.removals[r.Node]
		closes := r.Epoch == old.Epoch && r.Closed
		if r.Epoch > old.Epoch || closes {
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
