package sim

import (
	"hash/fnv"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	netlink "dht/events/link"
	"dht/events/quorum"
)

// This file simulates slow links in two ways. A party, which is a machine or a client, may be far from the others for
// a whole run. And in [RunStalls], single messages stall for up to a minute.

// distance returns the delay that a party's own link adds to each of its messages. In half of the runs some parties are
// far from the rest. The delay depends only on the run's seed and the party's name, and is the same for the whole run.
func (s *Simulation) distance(party string) time.Duration {
	if !s.hasFarParties() {
		return 0
	}

	d, ok := s.distances[party]
	if !ok {
		name := fnv.New64()
		_, _ = name.Write([]byte(party))
		choices := []time.Duration{0, 0, 0, 0, 5, 20, 75, 200}
		d = choices[rand.New(rand.NewPCG(s.seed, name.Sum64())).IntN(len(choices))] * time.Millisecond
		s.distances[party] = d
	}
	return d
}

// connectTime returns how long the machine takes to connect to the nearest other one that is up: three round trips.
func (m *machine) connectTime() time.Duration {
	var roundTrips []time.Duration
	for _, other := range m.machines {
		if other != m && other.process != nil {
			roundTrips = append(roundTrips, 2*(m.distance(m.name)+m.distance(other.name)))
		}
	}
	if len(roundTrips) == 0 {
		return 0
	}
	return 3 * slices.Min(roundTrips)
}

// hasFarParties reports whether this run has far parties. Scripted scenarios, which leave distances nil, have none.
func (s *Simulation) hasFarParties() bool { return s.distances != nil && s.seed%2 == 1 }

// RunStalls is like [Run], but some messages are delayed by up to a minute, and nodes and clients wait that long for
// answers. Keys move, disks are lost and tombstones are purged meanwhile.
func RunStalls(seed uint64, trace io.Writer) Result {
	s := newRun(seed, trace)
	p := &s.params
	if s.chance(0.4) {
		s.oneCopy(p)
	}

	p.stall = netlink.MaxWait
	p.late = pick(s, 0.01, 0.03, 0.1)
	p.loss = 0
	p.expiring = 0
	p.viaEntry = 0.5
	p.duplicate = 0 // an entry node does not deduplicate requests

	p.clients = 8
	p.keys = 3
	p.requests = 10
	p.unknown = 1
	p.within = faultPeriod / 3
	p.think = p.within / 10
	return s.simulate()
}

// readAcrossStalls stalls the links from each client to some nodes, and lets the client read a key using the newest
// map.
func (s *Simulation) readAcrossStalls() {
	for _, c := range s.clients {
		for _, m := range s.machines {
			// A client's messages stay in order, so a later arrival time for its last one holds up all that follow.
			if l := (link{c.name, m.name}); s.chance(0.3) {
				s.network.last[l] = max(s.network.last[l], s.now+s.upTo(s.params.stall))
			}
		}
		c.clusterMap = s.mapInUse()
		c.do(Operation{Client: c.number, Key: c.key(), Kind: Get}, func() {})
	}
}

// quietUntil returns the time by which repair must have finished. In some runs repair copies one record per round trip,
// so runs with stalls or far parties get more time.
func (s *Simulation) quietUntil() time.Duration {
	end := faultPeriod + quietPeriod + 4*s.params.stall
	if s.hasFarParties() {
		end += quietPeriod / 2
		// Each renewed key may leave a tombstone that a far node compares with every other node, several times.
		end += time.Duration(s.params.renewals) * 10 * time.Second
	}
	return end
}

// pageSize draws how many records a repair compares per round trip. 0 selects the default.
//
// Runs with many expiring values have more records. If round trips are also slow, small pages would keep the repair
// from finishing by [Simulation.quietUntil]. So with far parties the size grows with the number of those values.
func (s *Simulation) pageSize() int {
	size := pick(s, 0, 1, 2, 100)
	if s.hasFarParties() {
		size *= 1 + s.params.expiring/10
	}
	return size
}

// timeout returns how long a client waits for a request.
func (p *params) timeout() time.Duration { return max(timeout, p.stall) }

// isLate returns the function for [quorum.Question.Late]. It reports whether a read that begins now has taken longer
// than [quorum.MaxMovingRead].
func (s *Simulation) isLate() func() bool {
	begun := s.now
	return func() bool { return s.now-begun > quorum.MaxMovingRead }
}

// keepDeleted returns the minimum age of a tombstone that a store drops.
func (p *params) keepDeleted() time.Duration { return max(keepDeleted, p.stall) }
