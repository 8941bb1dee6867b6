package sim

import (
	"fmt"
	"math"
	"slices"
	"time"

	"dht/events"
)

// weather is what a run is like. Each seed draws its own: some faults show only where
// there are few others.
type weather struct {
	nodes, copies, clients, keys int

	loss, twice, late float64       // of messages
	overtakes         bool          // a client's late message does not hold up its next ones, as after a reconnect
	hadLate           bool          // late was above 0 before the weather cleared
	delay             time.Duration // of most of them
	stall             time.Duration // longest delay of a late message, and wait for an answer; 0: as usual
	sync              time.Duration // of a disk
	skew              bool
	steps             time.Duration // between two times that clocks are set; 0: nobody sets them
	earlier           float64       // clients of the version before
	right             bool          // only clients' clocks are set
	lent              int           // values that end

	calm    time.Duration // between two strikes; 0: none
	fresh   bool          // all disks are new when it begins
	losses  float64       // strikes by which a disk is lost, one at a time
	down    time.Duration // for which a node that has ended is
	absence time.Duration // of one node, early on; 0: none
	crashes float64       // of the others: crashes; what remains cuts links, or stops a node for a while
	wrong   float64       // how often a client is wrong about who is up

	compare time.Duration // between two comparisons of a node with another
	changes int           // of the cluster map
	within  time.Duration // all of them happen
	rules   []string      // that nodes get
	least   int           // copies, after a change; 0: every node whose rule claims a key keeps it
	most    int
	apart   time.Duration // for which links are cut
	entered float64       // requests that one node brings to an end, as over TCP
	alone   time.Duration // so long one client at a time writes a key, and then nobody; 0: all do
	mild    bool          // nothing goes wrong, but that the cluster map changes

	healAfter time.Duration // 0: nodes run no healer

	transactions float64 // of the requests
	batches      float64 // of the requests, which are pipelines of gets

	requests int // of a client
	unknown  int // writes of a client, until it only reads: each may double the work of judging
	mix      mix
	think    time.Duration // between two requests of a client
}

// forecast draws the weather.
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

// oneCopy makes it a run in which each key begins with one copy, and the cluster map changes while
// clients are busy.
func (s *Simulation) oneCopy(w *weather) {
	w.copies, w.losses = 1, 0 // what is on a lost disk is lost for good
	w.twice = 0               // no connection brings a message twice, and an owner does what it hears
	w.changes, w.within = 1+s.IntN(5), pick(s, time.Second, 5*time.Second)
	w.keys, w.requests = 1+s.IntN(3), 60
	w.think = w.within / 60
	w.rules, w.apart = weights(1, 100), pick(s, time.Second, 5*time.Second)
	w.least, w.most = 1, pick(s, 1, 3)
	w.entered = 0.5
}

// onlyClocks makes it a run in which nothing else is wrong.
func (s *Simulation) onlyClocks(w *weather) {
	w.copies = pick(s, 1, min(w.nodes, 3))
	w.least, w.changes = min(w.copies, 2), 0
	w.delay, w.sync = min(w.delay, 2*time.Millisecond), min(w.sync, time.Millisecond)
	w.loss, w.twice, w.late, w.wrong, w.calm, w.absence, w.fresh = 0, 0, 0, 0, 0, 0, false
	w.steps = pick(s, 300*time.Millisecond, time.Second, 5*time.Second)
	w.requests, w.unknown = 60, 60
}

// everyMatch makes it a run in which each rule acts alone, so that a key has one, two or more owners.
func (s *Simulation) everyMatch(w *weather) {
	s.oneCopy(w)
	w.copies, w.least = int(events.EveryMatch), 0
	w.rules = []string{"md5 % 2 == 1", "sha1 % 3 == 0", "sha1 % 3 in 1..2", "sha256 % 2 == 0", "xxh3 % 4 in 0..2",
		`prefix "a"`, `prefix "b"`, "otherwise", "otherwise weight 100"}
	s.Shuffle(len(w.rules), func(i, j int) { w.rules[i], w.rules[j] = w.rules[j], w.rules[i] })
	w.alone = pick(s, w.within/8, w.within/2, longest) // what nobody writes any more shows who lacks it
	if w.mild = s.chance(0.5); w.mild {
		w.loss, w.late, w.calm, w.absence = 0, 0, 0, 0
		w.mix = mix{put: 25, get: 40, delete: 15, add: 10, create: 10}
		return
	}
	w.mix = mix{put: 35, get: 50, delete: 15}
	w.unknown = w.requests // see Outdated: it looks for no order
}

// weights are rules by which nodes share all keys.
func weights(all ...int) (rules []string) {
	for _, w := range all {
		rules = append(rules, fmt.Sprint("otherwise weight ", w))
	}
	return rules
}

// leave has one node away for long, in which the others go on.
func (s *Simulation) leave() {
	if m := s.machines[s.IntN(len(s.machines))]; s.weather.absence > 0 && m.life != nil {
		m.crash()
		m.absent = s.now + s.weather.absence
		s.after(s.weather.absence, m.start)
	}
}

// strike lets something bad happen, and plans the next time.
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

// clear ends all that is bad: what clients see from then on is what is left.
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
