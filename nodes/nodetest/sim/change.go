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
	i := slices.IndexFunc(s.machines, func(m *machine) bool {
		l := m.life
		return l != nil && !l.deaf && s.now >= l.asleep && s.now >= l.resumes &&
			s.law.Index(m.name) >= 0 && l.node.Map().ID() == s.law.ID()
	})
	if i < 0 {
		return
	}
	c := s.law.Cluster()
	c.Epoch++
	switch s.IntN(4) {
	case 0:
		c.Nodes = append(c.Nodes, s.member(len(s.machines)))
	case 1:
		for i := range c.Nodes {
			c.Nodes[i].Rule = pick(s, s.weather.rules...)
		}
	case 2:
		least := s.weather.least
		c.Copies = events.Copies(least + s.IntN(min(s.weather.most, len(c.Nodes))+1-least))
		if c.Copies == 0 {
			c.Copies = events.EveryMatch
		}
	case 3:
		if out := s.IntN(len(c.Nodes)); len(c.Nodes) > max(2, int(c.Copies)) {
			c.Nodes = slices.Delete(c.Nodes, out, out+1)
		}
	}
	if withoutGap(&c); !s.accept(c) {
		return
	}
	s.law, s.fewestNodes = lawOf(c), min(s.fewestNodes, len(c.Nodes))
	s.noteWrongClocks()
	s.log(s.machines[i].name, "begins with map %s: copies = %s, %v", s.law.ID(), c.Copies, c.Nodes)
	s.machines[i].life.note(s.machines[i].life.node.AdoptMap(s.law, []*placement.Map{}))
	if s.weather.stall > 0 {
		s.after(s.upTo(time.Second), s.readAcrossStalls)
	}
	last := c.Nodes[len(c.Nodes)-1].Name
	if !slices.ContainsFunc(s.machines, func(m *machine) bool { return m.name == last }) {
		s.join(c)
	}
}

// member returns the initial map entry of machine i.
func (s *Simulation) member(i int) events.Member {
	m := events.Member{Name: fmt.Sprint("n", i+1), Rule: "otherwise"}
	if s.weather.least == 0 {
		m.Rule = s.weather.rules[i%len(s.weather.rules)]
	}
	return m
}

// withoutGap gives the last node the keys that no rule claims.
func withoutGap(c *events.Cluster) {
	if _, gap := lawOf(*c).Gap(); gap {
		c.Nodes[len(c.Nodes)-1].Rule = "otherwise"
	}
}

// inForce returns the newest map that a running node uses. A decided map is lost if the only node that adopted it
// loses its disk before passing it on.
func (s *Simulation) inForce() *placement.Map {
	var newest *placement.Map
	for _, m := range s.machines {
		if m.life != nil && (newest == nil || m.life.node.Map().Epoch() > newest.Epoch()) {
			newest = m.life.node.Map()
		}
	}
	return cmp.Or(newest, s.law)
}

// accept simulates the vote on map c by storing it on the running nodes. It returns false if they are not a majority.
func (s *Simulation) accept(c events.Cluster) bool {
	value, err := json.Marshal(c)
	if err != nil {
		panic(err)
	}
	up := slices.DeleteFunc(s.law.Names(nil), func(name string) bool { return s.machine(name).life == nil })
	if len(up) <= s.law.Len()/2 {
		return false
	}
	for _, name := range up {
		s.machine(name).disk.next = events.Record{Value: value}
	}
	return true
}

// join starts a new machine with the newest file.
func (s *Simulation) join(c events.Cluster) {
	name := c.Nodes[len(c.Nodes)-1].Name
	m := &machine{Simulation: s, name: name, disk: newDisk(false, c), watch: s.newWatch(name, true)}
	s.machines = append(s.machines, m)
	s.after(s.about(s.weather.down), m.start)
}

func lawOf(c events.Cluster) *placement.Map {
	m, err := placement.Parse(c)
	if err != nil {
		panic(err) // the simulation generates only valid maps
	}
	return m
}
