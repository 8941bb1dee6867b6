package sim

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

// change makes one node adopt a new cluster map, which adds or removes a node, or changes the rules or the number of
// copies. The other nodes learn of it through the protocol.
func (s *Simulation) change() {
	// Find a running voter that uses the newest map, and is neither asleep nor still starting. Without one, this change
	// is skipped.
	i := slices.IndexFunc(s.machines, func(m *machine) bool {
		p := m.process
		return p != nil && !p.stopping && s.now >= p.asleepUntil && s.now >= p.resumes &&
			slices.Contains(s.latestMap.Voters(), m.name) && p.node.Map().ID() == s.latestMap.ID()
	})
	if i < 0 {
		return
	}

	c := s.latestMap.Cluster()
	c.Epoch++
	switch s.IntN(4) {
	// Add a node.
	case 0:
		c.Nodes = append(c.Nodes, s.member(len(s.machines)))
	// Change all rules.
	case 1:
		for i := range c.Nodes {
			c.Nodes[i].Rule = pick(s, s.params.rules...)
		}
	// Change the number of copies.
	case 2:
		// A minCopies of 0 lets the draw be 0, which stands for EveryMatch.
		minCopies := s.params.minCopies
		c.Copies = events.Copies(minCopies + s.IntN(min(s.params.maxCopies, len(c.Nodes))+1-minCopies))
		if c.Copies == 0 {
			c.Copies = events.EveryMatch
		}
	// Remove a node, if enough remain.
	case 3:
		if out := s.IntN(len(c.Nodes)); len(c.Nodes) > max(2, int(c.Copies)) {
			c.Nodes = slices.Delete(c.Nodes, out, out+1)
		}
	}
	withoutGap(&c)

	if !s.accept(c) {
		return
	}

	s.latestMap = mustParseMap(c)
	s.fewestNodes = min(s.fewestNodes, len(c.Nodes))
	s.noteWrongClocks()
	s.log(s.machines[i].name, "begins with map %s: copies = %s, %v", s.latestMap.ID(), c.Copies, c.Nodes)
	s.machines[i].process.handleError(s.machines[i].process.node.AdoptMap(s.latestMap, []*placement.Map{}))

	if s.params.stall > 0 {
		s.after(s.upTo(time.Second), s.readAcrossStalls)
	}

	// An added node is the last in the map, and has no machine yet.
	last := c.Nodes[len(c.Nodes)-1].Name
	if !slices.ContainsFunc(s.machines, func(m *machine) bool { return m.name == last }) {
		s.join(c)
	}
}

// member returns the initial map entry of machine i.
func (s *Simulation) member(i int) events.Member {
	m := events.Member{Name: fmt.Sprint("n", i+1), Rule: "otherwise"}
	// In a run that allows EveryMatch, the nodes start with different rules.
	if s.params.minCopies == 0 {
		m.Rule = s.params.rules[i%len(s.params.rules)]
	}
	return m
}

// withoutGap gives the last node the rule "otherwise" if some keys match no rule, so that every key has an owner.
func withoutGap(c *events.Cluster) {
	if _, gap := mustParseMap(*c).Gap(); gap {
		c.Nodes[len(c.Nodes)-1].Rule = "otherwise"
	}
}

// mapInUse returns the newest map that a running node uses. A decided map is lost if the only node that adopted it
// loses its disk before passing it on.
func (s *Simulation) mapInUse() *placement.Map {
	var newest *placement.Map
	for _, m := range s.machines {
		if m.process != nil && (newest == nil || m.process.node.Map().Epoch() > newest.Epoch()) {
			newest = m.process.node.Map()
		}
	}
	return cmp.Or(newest, s.latestMap)
}

// accept simulates the vote on map c by storing it on the running nodes. It returns false if they are not a majority.
func (s *Simulation) accept(c events.Cluster) bool {
	value, err := json.Marshal(c)
	if err != nil {
		panic(err)
	}

	up := slices.DeleteFunc(s.latestMap.Voters(), func(name string) bool { return s.machine(name).process == nil })
	if len(up) <= len(s.latestMap.Voters())/2 {
		return false
	}

	for _, name := range up {
		// disk.next is the node's vote for the next map.
		s.machine(name).disk.next = events.Record{Value: value}
	}
	return true
}

// join starts a new machine whose config file has the map c.
func (s *Simulation) join(c events.Cluster) {
	name := c.Nodes[len(c.Nodes)-1].Name
	m := &machine{Simulation: s, name: name, disk: newDisk(false, c), sysClock: s.newSysClock(name, true)}
	s.machines = append(s.machines, m)
	s.after(s.about(s.params.down), m.start)
}

func mustParseMap(c events.Cluster) *placement.Map {
	m, err := placement.Parse(c)
	if err != nil {
		panic(err) // the simulation generates only valid maps
	}
	return m
}
