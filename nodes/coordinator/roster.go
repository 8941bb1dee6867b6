package coordinator

import (
	"slices"

	"dht/nodes/placement"
)

// roster is the nodes by one cluster map: in its order, and behind them those of earlier
// maps that may still hold records. It never changes.
type roster struct {
	m     *placement.Map
	names []string
	nodes []*node
	self  int
}

// index of the node called name, -1 when there is none.
func (r *roster) index(name string) int { return slices.Index(r.names, name) }

// roster is that of the map in force.
func (c *Coordinator) roster() *roster {
	members := c.Node.Members()
	if r := c.last.Load(); r != nil && r.m == members.View().Map {
		return r
	}
	view := members.View()
	r := &roster{m: view.Map, names: view.Names()}
	for _, name := range r.names {
		r.nodes = append(r.nodes, c.Proposer.router.node(name))
	}
	r.self = r.index(c.Node.Name)
	c.last.Store(r)
	return r
}

// initRoster lets the batch go by the map in force, unless it goes by one.
func (b *Batch) initRoster() {
	if b.roster == nil {
		b.useRoster(b.coord.roster())
	}
}

// useRoster lets it go by another map. Nothing may be open.
func (b *Batch) useRoster(r *roster) {
	b.roster, b.changing = r, !b.coord.Node.Members().View().Over()
	if len(b.open) != len(r.nodes) {
		b.open = make([]*group, len(r.nodes))
	}
}
