package sim

import (
	"fmt"
	"math"
	"slices"
	"time"

	"dht/events"
)

// weather holds the workload and fault rates of a run. Each seed draws its own, because some bugs show only when other
// faults are rare.
type weather struct {
	nodes, copies, clients, keys int

	loss, twice, late float64       // probabilities that a message is lost, duplicated or late
	overtakes         bool          // a client's late message does not hold up its next ones, as after a reconnect
	hadLate           bool          // late was above 0 before the faults stopped
	delay             time.Duration // mean delay of a message
	stall             time.Duration // if not 0, the longest delay of a message, and the timeout for answers
	sync              time.Duration // mean time to sync a disk
	skew              bool
	steps             time.Duration // mean time between clock jumps; 0 for none
	earlier           float64       // fraction of clients that run an older release
	right             bool          // only the clients' clocks jump
	lent              int           // number of values with a TTL

	calm    time.Duration // mean time between faults; 0 for none
	fresh   bool          // all disks start empty and unfilled
	losses  float64       // probability that a fault erases a disk, if all disks are complete
	down    time.Duration // mean time until a node restarts
	absence time.Duration // length of one node's outage early in the run; 0 for none
	crashes float64       // probability that another fault is a crash, not a cut link or a pause
	wrong   float64       // probability that a client is wrong about whether a node is up

	compare time.Duration // minimum interval between repair comparisons
	changes int           // number of changes of the cluster map
	within  time.Duration // the period in which they happen
	rules   []string      // placement rules to choose from
	least   int           // bounds the copies after a change; 0 allows EveryMatch
	most    int
	apart   time.Duration // mean time for which links stay cut
	entered float64       // fraction of requests sent to an entry node, as over TCP
	alone   time.Duration // if not 0, a key has one writer at a time until then, and none afterwards
	mild    bool          // no faults, only changes of the map

	healAfter time.Duration // 0 disables healing

	transactions float64 // fraction of requests
	batches      float64 // fraction of requests that are pipelines of gets

	requests int // per client
	unknown  int // unknown writes after which a client only reads; each may double the checker's work
	mix      mix
	think    time.Duration // mean pause between a client's requests
}

// forecast draws the parameters of a run.
func (s *Simulation) forecast() (w weather) {
	w = weather{nodes: 3 + s.IntN(3), clients: 2 + s.IntN(3), keys: 1, mix: mixes[s.IntN(len(mixes))]}
	w.requests, w.unknown = 20, 2
	w.within, w.rules, w.least, w.most, w.apart = longest, weights(1, 2, 3, 4, 5), 2, math.MaxInt, time.Second
	w.copies = min(w.nodes, []int{2, 3, 3, 3, 3, 4, 5}[s.IntN(7)])
	if s.chance(0.1) {
		w.keys = 2 + s.IntN(2)
	}
	w.delay = pick(s, 200*time.Microsecond, 2*time.Millisecond, 20*time.Millisecond)
	w.sync = pick(s, 100*time.Microsecond, time.Millisecond, 20*time.Millisecond)
	w.think = pick(s, time.Millisecond, 10*time.Millisecond, 200*time.Millisecond, time.Second)
	w.skew = s.chance(0.8)
	w.loss = pick(s, 0, 0.01, 0.05, 0.15)
	w.twice = pick(s, 0, 0.01, 0.15)
	w.late = pick(s, 0, 0.01, 0.1)
	w.wrong = pick(s, 0, 0.05, 0.3)
	w.calm = pick(s, 0, 100*time.Millisecond, 500*time.Millisecond, 2*time.Second)
	w.fresh = s.chance(0.2)
	w.losses = pick(s, 0, 0, 0.02, 0.2)
	w.crashes = pick(s, 0, 0.5, 1)
	w.down = pick(s, 100*time.Millisecond, 500*time.Millisecond, 5*time.Second)
	if s.chance(0.3) {
		w.absence = s.upTo(longest)
	}
	w.compare = pick(s, time.Second, 5*time.Second)
	w.changes = pick(s, 0, 0, 1, 3)
	w.steps, w.earlier = pick(s, 0, time.Second, 5*time.Second, 20*time.Second), pick(s, 0, 0, 0.5)
	w.right, w.lent = s.chance(0.2), pick(s, 0, 0, 3, 6)
	return w
}

func pick[T any](s *Simulation, from ...T) T { return from[s.IntN(len(from))] }

// oneCopy configures a run in which keys start with one copy, and the cluster map changes under load.
func (s *Simulation) oneCopy(w *weather) {
	w.copies, w.losses = 1, 0 // a lost disk would lose data
	w.twice = 0               // connections do not duplicate messages, and an owner executes all that it receives
	w.changes, w.within = 1+s.IntN(5), pick(s, time.Second, 5*time.Second)
	w.keys, w.requests = 1+s.IntN(3), 60
	w.think = w.within / 60
	w.rules, w.apart = weights(1, 100), pick(s, time.Second, 5*time.Second)
	w.least, w.most = 1, pick(s, 1, 3)
	w.entered = 0.5
}

// onlyClocks configures a run in which wrong clocks are the only fault.
func (s *Simulation) onlyClocks(w *weather) {
	w.copies = pick(s, 1, min(w.nodes, 3))
	w.least, w.changes = min(w.copies, 2), 0
	w.delay, w.sync = min(w.delay, 2*time.Millisecond), min(w.sync, time.Millisecond)
	w.loss, w.twice, w.late, w.wrong, w.calm, w.absence, w.fresh = 0, 0, 0, 0, 0, 0, false
	w.steps = pick(s, 300*time.Millisecond, time.Second, 5*time.Second)
	w.requests, w.unknown = 60, 60
}

// everyMatch configures a run in which every matching node owns a key, so that the number of owners varies.
func (s *Simulation) everyMatch(w *weather) {
	s.oneCopy(w)
	w.copies, w.least = int(events.EveryMatch), 0
	w.rules = []string{"md5 % 2 == 1", "sha1 % 3 == 0", "sha1 % 3 in 1..2", "sha256 % 2 == 0", "xxh3 % 4 in 0..2",
		`prefix "a"`, `prefix "b"`, "otherwise", "otherwise weight 100"}
	s.Shuffle(len(w.rules), func(i, j int) { w.rules[i], w.rules[j] = w.rules[j], w.rules[i] })
	w.alone = pick(s, w.within/8, w.within/2, longest) // further writes would hide a missing copy
	if w.mild = s.chance(0.5); w.mild {
		w.loss, w.late, w.calm, w.absence = 0, 0, 0, 0
		w.mix = mix{put: 25, get: 40, delete: 15, add: 10, create: 10}
		return
	}
	w.mix = mix{put: 35, get: 50, delete: 15}
	w.unknown = w.requests // Outdated does no search, so unknown writes are cheap
}

// weights returns an "otherwise" rule for each weight.
func weights(all ...int) (rules []string) {
	for _, w := range all {
		rules = append(rules, fmt.Sprint("otherwise weight ", w))
	}
	return rules
}

// leave takes one node down for a long time, while the others continue.
func (s *Simulation) leave() {
	if m := s.machines[s.IntN(len(s.machines))]; s.weather.absence > 0 && m.life != nil {
		m.crash()
		m.absent = s.now + s.weather.absence
		s.after(s.weather.absence, m.start)
	}
}

// strike injects a random fault, and reschedules itself.
func (s *Simulation) strike() {
	if s.weather.calm == 0 || s.now >= longest {
		return
	}
	s.after(s.about(s.weather.calm), s.strike)
	s.calmFrom = s.now + settles
	m := s.machines[s.IntN(len(s.machines))]
	switch {
	case m.life == nil, s.now < m.wakes:
	case s.chance(s.weather.losses) && !slices.ContainsFunc(s.machines, func(m *machine) bool { return !m.disk.isWhole() }):
		m.lose()
		s.after(s.about(s.weather.down), m.start)
	case m.life.deaf:
	case s.chance(s.weather.crashes) && s.chance(0.3):
		m.stop()
	case s.chance(s.weather.crashes):
		m.crash()
		s.after(s.about(s.weather.down), m.start)
	case s.chance(0.3):
		m.life.asleep = s.now + s.about(500*time.Millisecond)
		s.log(m.name, "sleeps until %v", m.life.asleep)
	default:
		s.cut()
	}
}

// cut cuts some links for a while, each in one direction.
func (s *Simulation) cut() {
	var parties []string
	for _, m := range s.machines {
		parties = append(parties, m.name)
	}
	for _, c := range s.clients {
		parties = append(parties, c.name)
	}
	share := s.Float64()
	var links []link
	for _, from := range parties {
		for _, to := range parties {
			if l := (link{from, to}); from != to && !s.network.cuts[l] && s.chance(share) {
				links = append(links, l)
			}
		}
	}
	s.cutLinks(links, s.about(s.weather.apart))
}

func (s *Simulation) cutLinks(links []link, d time.Duration) {
	for _, l := range links {
		s.network.cuts[l] = true
	}
	s.log("network", "%v are cut", links)
	s.after(d, func() {
		s.log("network", "%v work again", links)
		s.calmFrom = s.now + settles
		for _, l := range links {
			delete(s.network.cuts, l)
		}
	})
}

// clear ends the faults of the network and starts all nodes, so that the cluster can recover.
func (s *Simulation) clear() {
	s.log("weather", "it clears")
	s.calmFrom = s.now + settles
	s.weather.loss, s.weather.late, s.weather.wrong = 0, 0, 0
	clear(s.network.cuts)
	for _, m := range s.machines {
		m.absent = 0
		m.start()
		m.life.asleep = min(m.life.asleep, m.wakes)
	}
}
