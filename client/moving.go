package client

import (
	"context"
	"slices"

	"dht/events"
)

// Moving is how far the nodes are with the last change of the cluster map.
type Moving struct {
	Map  events.MapID
	Left []Leaving // of no node more: the change is over
	// Keys are still to be brought to where they belong, of Total, as far as the nodes know:
	// copies, where each key has several.
	Keys, Total int
	Bytes       int64 // of Keys, about
}

// Leaving is a node that may hold records which belong to others by now.
type Leaving struct {
	Node    string
	Records int  // that it has yet to copy, as far as it knows
	Up      bool // else nobody knows
}

// Moving asks every node how far it is, those too that have left the map. Clients need not
// wait for the end of a change: they are served meanwhile.
func (c *Client) Moving(ctx context.Context) (Moving, error) {
	d := c.newDiscovery()
	err := c.discover(ctx, d, c.timeout, func() bool {
		return !slices.ContainsFunc(involved(d.newest()), func(name string) bool {
			return infoOf(d.infos, name) == nil && !(d.round > 0 && heldForDown(d.infos, name))
		})
	})
	if err != nil {
		return Moving{}, err
	}
	return movingIn(d.newest(), d.infos), nil
}

// movingIn is how far nodes are with the change to the newest map, by what they say.
func movingIn(newest events.Info, infos []events.Info) Moving {
	change := Moving{Map: newest.Map}
	if !slices.ContainsFunc(newest.Cluster.Nodes, func(n events.Member) bool {
		info := infoOf(infos, n.Name)
		return info != nil && !(info.Map == newest.Map && info.ChangeOver())
	}) {
		return change
	}
	var all holding
	for _, name := range involved(newest) {
		info := infoOf(infos, name)
		if info == nil {
			change.Left = append(change.Left, Leaving{Node: name})
			continue
		}
		all.add(info)
		if info.Map != newest.Map || !info.Clean || !info.ChangeOver() {
			change.Left = append(change.Left, Leaving{name, info.Repair.Left, true})
		}
	}
	before := events.Copies(0) // nobody knows
	if len(newest.Earlier) > 0 {
		before = newest.Earlier[0].Copies
	}
	change.Keys, change.Total = all.toMove(before, newest.Cluster.Copies)
	if all.keys > 0 {
		change.Bytes = all.bytes / int64(all.keys) * int64(change.Keys)
	}
	return change
}

// holding is what nodes say together of what they hold.
type holding struct {
	keys, misplaced, first, left int
	bytes                        int64
}

func (d *holding) add(i *events.Info) {
	d.keys, d.misplaced, d.bytes = d.keys+i.Keys, d.misplaced+i.Misplaced, d.bytes+i.Bytes
	d.first, d.left = d.first+i.Repair.First, d.left+i.Repair.Left
}

// toMove is how many copies have yet to come to where they belong, and how many had in all. Where a
// key has one owner, or each of them acts alone, who holds it says so; where it has several, they
// look for what they lack, and only what they should hold in the end tells how much that is.
func (d *holding) toMove(before, copies events.Copies) (keys, total int) {
	if copies < 2 {
		return d.left, max(d.left, d.misplaced)
	}
	there := d.keys - d.misplaced
	if keys = max(0, d.first*int(copies)-there); before < 1 {
		return keys, keys
	}
	return keys, max(keys, d.first*int(copies-before)+d.misplaced)
}

// involved are the nodes of a map and of those before it that are not over, but for those that
// were given up.
func involved(i events.Info) (names []string) {
	for _, m := range append([]events.Cluster{i.Cluster}, i.Earlier...) {
		for _, n := range m.Nodes {
			gaveUp := m.Epoch < i.Cluster.Lost[n.Name]
			if !gaveUp && !slices.Contains(names, n.Name) {
				names = append(names, n.Name)
			}
		}
	}
	return names
}

func infoOf(infos []events.Info, node string) *events.Info {
	for i := range infos {
		if infos[i].Node == node {
			return &infos[i]
		}
	}
	return nil
}
