package members

import (
	"maps"
	"slices"
	"time"

	"dht/events"
	"dht/events/link"
)

// Nodes announce their distances, so that all of them choose the same near owner to coordinate a key. A distance is the
// time of a round trip. [link.IsFar] compares a distance with a reference, which in this file is 0: the node's distance
// to itself.
//
// Being remote is different from being far. Far describes a pair of nodes. Remote describes one node that should leave
// the coordination of writes to others, as when it is far from a majority; see [Table.IsRemote].

// Far lists the other nodes of the map that are remote, or far from this node; see [events.Info.Far]. DistanceMS is set
// only for the far ones.
func (t *Table) Far() (list []events.FarNode) {
	view := t.View()
	for _, name := range view.Map.Names(nil) {
		n := events.FarNode{Node: name, Remote: slices.Contains(view.Remote, name)}
		if distance := t.measured(name).SteadyDistance(); link.IsFar(distance, 0) {
			n.DistanceMS = distance.Milliseconds()
		}
		if name != t.self.Name && (n.Remote || n.DistanceMS > 0) {
			list = append(list, n)
		}
	}
	return list
}

// UpdateDistances returns the distances to the far nodes for a heartbeat ([events.Beat.Far]), or nil if there are none.
// It also records them in this node's view, as the receivers of the heartbeat do in theirs. Distances to and from nodes
// that store nothing are left out, because those nodes coordinate nothing.
func (t *Table) UpdateDistances() *events.Distances {
	m := t.View().Map
	distances := events.Distances{}
	for _, far := range t.Far() {
		if far.DistanceMS > 0 && !m.StoresNothing(far.Node) && !m.StoresNothing(t.self.Name) {
			distances[far.Node] = far.DistanceMS
		}
	}

	var announced *events.Distances
	if len(distances) > 0 {
		announced = &distances
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.setDistances(t.self.Name, announced)
	return announced
}

// setDistances records what a node has announced. The caller holds mu.
func (t *Table) setDistances(name string, announced *events.Distances) {
	if announced == nil && t.next.distances[name] == nil {
		return
	}

	// Published views share the map, so change a copy.
	all := map[string]*events.Distances{}
	maps.Copy(all, t.next.distances)
	all[name] = announced
	maps.DeleteFunc(all, func(name string, d *events.Distances) bool { return d == nil || t.next.Map.Index(name) < 0 })
	t.next.distances = all
	t.publish()
}

// Distance returns the round trip between two nodes as the first has announced it, or 0 if they are near.
func (v *View) Distance(from, to string) time.Duration { return v.distances[from].To(to) }

// OneSite reports whether no node has announced that it is remote, or far from another.
func (v *View) OneSite() bool { return len(v.Remote) == 0 && len(v.distances) == 0 }
