// Package sim runs whole clusters in one thread and in virtual time: what a seed says
// happens again and again, to the last message.
//
// What runs is the real code of nodes and coordinators. Simulated is what it stands on:
// clocks, disks, the network, and who kills nodes. Clients note what they asked and what
// they were answered; the tests have Porcupine judge whether one copy of each key could
// have answered so. It is imported by nobody.
package sim

import (
	"io"
	"maps"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// Simulation is one run.
type Simulation struct {
	*loop
	weather   weather
	law       *placement.Map // the newest
	machines  []*machine
	network   *network
	clients   []*client
	history   []Operation
	distances map[string]time.Duration // of the parties so far; nil if all links are equal
	writing   map[string]bool          // keys that some client writes

	processes   uint64 // that have started
	fewestNodes int    // in any map so far

	deadlines         map[operationID]int64 // see [Operation.Deadline]
	cutoffsWrongUntil time.Duration         // see distortCutoffs

	removed int      // nodes, by healing
	wronged []string // see [Result]

	forgotten int // tombstones
	lents     []*lent
	again     []string      // of them, that were seen after they had ended
	early     []string      // of them, that have ended too soon
	late      []string      // of them, that were seen long after their time
	misled    bool          // wrong wall clocks had a say in the date; see noteWrongClocks
	blurred   bool          // a node with a wrong wall clock took the date from a message of unknown age
	pausedTo  time.Duration // until then a paused machine may not have noticed it
	calmFrom  time.Duration // a while after the last fault
	reordered []string      // keys for which a pipeline returned a newer version before an older one
	blocked   []string      // requests for which nothing but clocks was in the way
}

const (
	longest    = 30 * time.Second // that bad things happen
	looked     = 25 * time.Second // afterwards, that values are looked at that end: that may write
	quiet      = 95 * time.Second // afterwards, until all is looked at again: a tombstone goes within 70 s
	afterwards = 5 * time.Second
	settles    = 5 * time.Second // after something was wrong, until nobody notices any more
)

// Result is what has become of a run.
type Result struct {
	History []Operation // what the clients have seen
	Blocked []string    // requests that were refused, or took long, though every node and link was well
	Again   []string    // values that were seen after they had ended
	Lent    int         // values that were to end
	Early   []string    // those that expired before their TTL had passed, though most clocks were right
	Late    []string    // those that were read after it had passed, though most clocks were right
	Apart   []string    // keys of which the owners hold different records in the end
	Unclean []string    // nodes that may still hold what others need

	Reordered []string // keys for which a pipeline returned a newer version before an older one

	Removed int      // nodes, by healing
	Wronged []string // removals without a majority, and removed nodes that have not rejoined

	Apiece    bool // owners decided each for itself, and did not always all answer: see [Outdated]
	Forgotten int  // tombstones that nodes have dropped
	Intents   int  // that nodes still held when nothing had been written for long
	Left      int  // tombstones, at that time
}

// Run lets a cluster live through what the seed says. The trace says everything that
// happened; it may be nil.
func Run(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.weather = s.forecast()
	return s.live()
}

// RunOneCopy is [Run] where each key has one copy, at first at least, and the cluster map changes.
func RunOneCopy(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.weather = s.forecast()
	s.oneCopy(&s.weather)
	return s.live()
}

// RunClocks is [Run] where nothing is wrong but clocks, at one copy and at several: then nobody is kept from
// anything.
func RunClocks(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.weather = s.forecast()
	s.onlyClocks(&s.weather)
	return s.live()
}

// RunEveryMatch is [RunOneCopy] where each rule acts alone: every node that claims a key keeps it, and
// decides for itself. That promises less than one copy or several do, and only for a key that one client at a
// time writes:
//
//   - As long as all owners answer, clients see one copy, through all changes of the map.
//   - Where owners are away or messages are lost, a get never returns what was replaced by a write that was
//     acknowledged before. A write that only some owners have done is unknown; gets may return it, or not, until
//     another one is acknowledged.
//   - In the end nothing is recorded where it does not belong, the change is over for every node, and all owners
//     of a key have the value that was written last, if that was acknowledged.
//
// Half of the runs are of the first kind, the others of the second.
func RunEveryMatch(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.weather = s.forecast()
	s.everyMatch(&s.weather)
	r := s.live()
	r.Apiece = !s.weather.mild
	return r
}

func (s *Simulation) live() Result {
	s.writing, s.fewestNodes = map[string]bool{}, s.weather.nodes
	s.distances, s.deadlines = map[string]time.Duration{}, map[operationID]int64{}
	s.weather.hadLate = s.weather.late > 0
	s.log("weather", "%+v", s.weather)
	s.network = &network{Simulation: s, cuts: map[link]bool{}, last: map[link]time.Duration{}}
	s.found()
	for i := range s.weather.clients {
		s.clients = append(s.clients, s.newClient(i))
	}
	s.after(s.weather.calm, s.strike)
	s.after(s.upTo(longest/3), s.leave)
	s.after(s.about(s.weather.steps), s.step)
	for range s.weather.lent {
		s.after(s.upTo(longest), s.lend)
	}
	for range s.weather.changes {
		s.after(s.upTo(s.weather.within), s.change)
	}
	s.run(longest)
	s.clear()
	if !s.chance(s.weather.transactions) { // intents must go though nobody meets them
		s.look()
	}
	end := s.quietUntil()
	s.run(end)
	left, intents := s.tombstones(), s.intents()
	s.look()
	s.lookAtLent()
	s.run(end + afterwards + s.weather.stall)
	s.law = s.inForce()
	unclean := s.unclean()
	for _, m := range s.machines {
		m.end()
	}
	for i, o := range s.history {
		s.history[i].Deadline = s.deadlines[operationID{o.Client, o.Call}]
	}
	return Result{History: s.history, Blocked: s.blocked, Again: s.again, Lent: len(s.lents),
		Early: s.early, Late: s.late, Apart: slices.Concat(s.apart(), s.astray()), Unclean: unclean,
		Reordered: s.reordered, Forgotten: s.forgotten, Left: left, Intents: intents}
}

// isWell reports whether nothing is wrong but clocks: all nodes are up, and were for long enough that the others know
// it; all go by one map; no link loses anything, or is so slow that a node is taken for silent.
func (s *Simulation) isWell() bool {
	w := &s.weather
	if w.loss+w.late+w.wrong+w.transactions > 0 || w.delay > 2*time.Millisecond || w.stall > 0 || s.hasFarParties() ||
		len(s.network.cuts) > 0 || s.now < s.calmFrom {
		return false
	}
	return !slices.ContainsFunc(s.machines, func(m *machine) bool {
		l := m.life
		if l == nil || l.deaf || s.now < l.asleep || s.now < l.begun+settles || l.node.Refilling() {
			return true
		}
		v := l.node.Members().View()
		return v.Map.ID() != s.law.ID() || !v.Over()
	})
}

// look has every client read every key.
func (s *Simulation) look() {
	for _, c := range s.clients {
		c.look()
	}
}

// tombstones counts those on all disks.
func (s *Simulation) tombstones() (n int) {
	for _, m := range s.machines {
		for _, r := range m.disk.records {
			if !r.Live(s.right()) {
				n++
			}
		}
	}
	return n
}

// apart lists the keys of which owners hold different records. Where each stamps for itself it is
// the values that count.
func (s *Simulation) apart() (keys []string) {
	each := s.law.Copies() == events.EveryMatch
	held := func(owner int, key string) string {
		r := s.machine(s.law.NodeName(owner)).disk.records[key]
		switch {
		case !r.Live(s.right()): // one may have forgotten what another still knows
			return ""
		case each:
			return string(r.Value)
		}
		return r.Version.String()
	}
	for k := range s.weather.keys {
		key := key(k)
		owners := s.law.Owners([]byte(key), nil)
		differs := func(owner int) bool { return held(owner, key) != held(owners[0], key) }
		if slices.ContainsFunc(owners, differs) && (!each || s.certain(key)) {
			keys = append(keys, key)
		}
	}
	return keys
}

// astray lists what is recorded where it does not belong.
func (s *Simulation) astray() (keys []string) {
	for _, m := range s.machines {
		for _, k := range slices.Sorted(maps.Keys(m.disk.records)) {
			if s.law.Ordinal(s.law.Index(m.name), []byte(k)) == 0 {
				keys = append(keys, k+" on "+m.name)
			}
		}
	}
	return keys
}

// unclean lists the nodes for which the last change of the map is not over.
func (s *Simulation) unclean() (names []string) {
	for _, m := range s.machines {
		if n := m.life.node; n.Map().ID() != s.law.ID() || !n.Clean() || !n.Members().View().Over() {
			names = append(names, m.name)
		}
	}
	return names
}

// machine is the one called name.
func (s *Simulation) machine(name string) *machine {
	return s.machines[slices.IndexFunc(s.machines, func(m *machine) bool { return m.name == name })]
}

// found starts a cluster of which each key has as many copies as the weather says.
func (s *Simulation) found() {
	cluster := events.Cluster{Name: "sim", Epoch: 1, Copies: events.Copies(s.weather.copies)}
	for i := range s.weather.nodes {
		cluster.Nodes = append(cluster.Nodes, s.member(i))
	}
	withoutGap(&cluster)
	s.law = lawOf(cluster)
	for _, name := range s.law.Names(nil) {
		m := &machine{Simulation: s, name: name, disk: newDisk(!s.weather.fresh, cluster), watch: s.newWatch(name, true)}
		s.machines = append(s.machines, m)
	}
	for _, m := range s.machines {
		s.after(s.about(s.weather.delay), m.start)
	}
}
