// Package sim runs whole clusters deterministically, in one thread and in virtual time. A seed reproduces a run down
// to the last message.
//
// Nodes and coordinators are the real code. Clocks, disks, the network and crashes are simulated. Clients record their
// requests and answers, and the tests check that history for linearizability with Porcupine. The package is used only
// for testing.
package sim

import (
	"io"
	"maps"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// Simulation is one run. It injects faults for a fixed time, lets the cluster recover, and inspects the final state.
//
// To keep runs reproducible, all code runs on the event loop, all randomness derives from the seed, and nothing may
// depend on real time or on map iteration order.
type Simulation struct {
	*loop
	weather   weather
	law       *placement.Map // the newest decided map
	machines  []*machine
	network   *network
	clients   []*client
	history   []Operation
	distances map[string]time.Duration // of the parties so far; nil if all links are equal
	writing   map[string]bool          // keys with a write in progress

	processes   uint64 // number started so far
	fewestNodes int    // in any map so far

	deadlines         map[operationID]int64 // see [Operation.Deadline]
	cutoffsWrongUntil time.Duration         // see distortCutoffs

	removed int      // nodes removed by healing
	wronged []string // see [Result]

	forgotten int // tombstones dropped
	lents     []*lent
	again     []string      // keys read after they were found expired
	early     []string      // keys that expired too soon
	late      []string      // keys read long after their expiry time
	misled    bool          // wrong wall clocks influenced the expiry clock; see noteWrongClocks
	blurred   bool          // a node with a wrong wall clock set its expiry clock from a message of unknown age
	pausedTo  time.Duration // until then a paused machine may not have noticed it
	calmFrom  time.Duration // when the effects of the last fault are over
	reordered []string      // keys for which a pipeline returned a newer version before an older one
	blocked   []string      // see [Result]
}

const (
	longest    = 30 * time.Second // how long faults are injected
	looked     = 25 * time.Second // how long after that expiring values are polled, which may cause writes
	quiet      = 95 * time.Second // from the last fault to the final reads; a tombstone is dropped within 70 s
	afterwards = 5 * time.Second
	settles    = 5 * time.Second // how long the effects of a fault last
)

// Result is the outcome of a run.
type Result struct {
	History []Operation // the clients' requests and answers
	Blocked []string    // requests that failed or were slow although all nodes and links were healthy
	Again   []string    // keys that were read after they had been found expired
	Lent    int         // number of values with a TTL
	Early   []string    // those that expired before their TTL had passed, though most clocks were right
	Late    []string    // those that were read after it had passed, though most clocks were right
	Apart   []string    // keys that are misplaced at the end, or whose owners disagree
	Unclean []string    // nodes that have not completed the last change of the map

	Reordered []string // keys for which a pipeline returned a newer version before an older one

	Removed int      // nodes removed by healing
	Wronged []string // removals without a majority, and removed nodes that have not rejoined

	Apiece    bool // owners decided independently under faults, so check with [Outdated]
	Forgotten int  // tombstones that nodes have dropped
	Intents   int  // intents left after the quiet period
	Left      int  // tombstones left after the quiet period
}

// Run simulates a cluster with the workload and faults that seed selects. It logs every event to trace, if not nil.
func Run(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.weather = s.forecast()
	return s.live()
}

// RunOneCopy is like [Run], but keys start with one copy, and the cluster map changes.
func RunOneCopy(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.weather = s.forecast()
	s.oneCopy(&s.weather)
	return s.live()
}

// RunClocks is like [Run], with one copy or several, but wrong clocks are the only fault. They must block no request.
func RunClocks(seed uint64, trace io.Writer) Result {
	s := &Simulation{loop: newLoop(seed, trace)}
	s.weather = s.forecast()
	s.onlyClocks(&s.weather)
	return s.live()
}

// RunEveryMatch is like [RunOneCopy], but every node whose rule matches a key stores it and decides independently. The
// guarantees are weaker, and apply only to a key with one writer at a time:
//
//   - While all owners answer, the history is linearizable across all changes of the map.
//   - If owners are down or messages are lost, a get never returns a value that an acknowledged write had replaced. A
//     write that only some owners executed is unknown: gets may or may not return it until another is acknowledged.
//   - At the end no record is misplaced, every node has completed the change, and all owners of a key have the last
//     value written, if that write was acknowledged.
//
// Half of the runs test the first case, and half the second.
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
	if !s.chance(s.weather.transactions) { // intents must be resolved even if no read encounters them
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

// isWell reports whether the cluster is healthy apart from its clocks: all nodes have been up long enough for the
// others to know, all use the same map, and no link is lossy or slow enough to make a node seem unresponsive.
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

// tombstones counts the deleted and expired records on all disks.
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

// apart lists the keys whose owners hold different versions, or different values if each owner assigns its own
// version.
func (s *Simulation) apart() (keys []string) {
	each := s.law.Copies() == events.EveryMatch
	held := func(owner int, key string) string {
		r := s.machine(s.law.NodeName(owner)).disk.records[key]
		switch {
		case !r.Live(s.right()): // one owner may already have dropped the tombstone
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

// astray lists the records on nodes that do not own them.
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

func (s *Simulation) machine(name string) *machine {
	return s.machines[slices.IndexFunc(s.machines, func(m *machine) bool { return m.name == name })]
}

// found creates and starts the initial cluster.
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
