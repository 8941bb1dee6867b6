package members

import (
	"slices"

	"dht/events"
	"dht/events/link"
)

// Far lists the other nodes of the map that are remote or not near this one; see [events.Info.Far].
func (t *Table) Far() (list []events.FarNode) {
	view := t.View()
	for _, name := range view.Map.Names(nil) {
		n := events.FarNode{Node: name, Remote: slices.Contains(view.Remote, name)}
		if e, ok := t.links.Load(name); ok && link.IsFar(e.(*link.Estimate).SteadyDistance(), 0) {
			n.DistanceMS = e.(*link.Estimate).SteadyDistance().Milliseconds()
		}
		if name != t.self.Name && (n.Remote || n.DistanceMS > 0) {
			list = append(list, n)
		}
	}
	return list
}
