package nodes

import (
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/members"
	"dht/nodes/placement"
)

// AdoptMap makes a newer map the one in force, while the node serves: it is durable before
// anything is answered by it. earlier are the maps before it that are not over, as whoever
// follows it already knows them; nil: nobody does. It is nothing to do where the node's map
// is as new. A node that is not in m any more keeps what it holds until the owners have it.
// It waits for the disk.
//
// Writes that were begun by the map before are refused as stale-map when they have not been
// decided yet.
func (n *Node) AdoptMap(m *placement.Map, earlier []*placement.Map) error {
	n.mapMu.Lock()
	defer n.mapMu.Unlock()
	before := n.Map()
	if m.Epoch() <= before.Epoch() || m.Name() != before.Name() {
		return nil
	}
	switch {
	case m.Lost(n.Name) <= before.Epoch():
	case !n.Store.Newest().IsZero():
		return &members.ObsoleteError{GivenUp: true, Maps: clusters(m, earlier), Reason: fmt.Sprintf(
			"%s was given up by epoch %d, and what it holds must not come back: start it with an empty data folder",
			n.Name, m.Lost(n.Name))}
	case n.missing.Load(): // giving the node up has confirmed the loss
		if err := n.acceptStore(); err != nil {
			return err
		}
	}
	if err := n.installMap(m, n.earlierMaps(m, earlier)); err != nil {
		return err
	}
	n.adopted = true
	n.Notify(events.Event{Type: events.EventMap, Detail: fmt.Sprintf("map %s follows %s", m.ID(), before.ID())})
	return nil
}

// AdoptMapAsNonMember lets a node that has never held anything go by the map of a running cluster in which
// it has no place yet, until it gets one: its own file is ahead of the cluster. It reports
// whether that is so.
func (n *Node) AdoptMapAsNonMember(info events.Info) bool {
	m, earlier, err := mapsOf(info)
	if err != nil || m.Name() != n.Map().Name() || m.Index(n.Name) >= 0 || !n.Store.Newest().IsZero() {
		return false
	}
	n.mapMu.Lock()
	defer n.mapMu.Unlock()
	before := n.Map()
	mayBeAhead := !n.adopted && before.Index(n.Name) >= 0 // else an older map is that of a node which is behind
	if !mayBeAhead && before.Epoch() >= m.Epoch() {
		return before.ID() == m.ID()
	}
	return n.installMap(m, earlier) == nil
}

// installMap makes m the map in force. The mutex is held.
func (n *Node) installMap(m *placement.Map, earlier []*placement.Map) error {
	// Who asks by the new map sees all that was decided by the one before, and nothing is
	// decided by that any more. That comes first: the store forgets what this node has voted for.
	before := n.writeMap.Swap(m)
	if err := n.Store.SetMaps(m.ID(), clusters(m, earlier)); err != nil {
		n.writeMap.Store(before)
		return fmt.Errorf("follow map %s: %w", m.ID(), err)
	}
	n.Store.Forget(events.Version{}) // others may hold older records of what is deleted from now on
	n.barrier()
	n.fastHeartbeatsUntil.Store(int64(n.Clock.Now().Sub(n.started) + fastHeartbeatsFor))
	over := n.current.Load().superseded
	n.members.SetMap(m, earlier, false) // first: who answers by m names whom else to ask
	n.current.Store(n.snapshotOf(m))
	close(over)
	return nil
}

// MapChanged is closed when another map is in force than now.
func (n *Node) MapChanged() <-chan struct{} { return n.current.Load().superseded }

// checkEarlierOwners is why nothing new may be written yet under a key: an owner by an earlier map may still
// decide about it by that one. That it seems to be down does not say that nobody reaches it.
func (n *snapshot) checkEarlierOwners(r *events.Request, now time.Time) error {
	v := n.members.View()
	if len(v.Behind) == 0 || v.Earlier == nil { // nobody knows who those are
		return nil
	}
	if r.Update == events.UpdateInstall || r.Update == events.UpdateRead {
		return nil
	}
	for _, name := range v.AlsoAsk(r.Key) {
		switch {
		case !slices.Contains(v.Behind, name):
		case n.members.Up(name, now):
			return fmt.Errorf("%w: %s still goes by an earlier one than %s", events.ErrStaleMap, name, n.Map.ID())
		default:
			return fmt.Errorf("%w: %s, which owned the key before map %s, is down", events.ErrOwnerOffline, name, n.Map.ID())
		}
	}
	return nil
}

// earlierMaps adds this node's own maps, which m is to follow, to those that others know of. Where
// m is the very next one there are no others: whoever names it may be new, and know of none.
func (n *Node) earlierMaps(m *placement.Map, earlier []*placement.Map) []*placement.Map {
	v := n.members.View()
	isNext := m.Epoch() == v.Map.Epoch()+1
	if earlier == nil && !isNext || v.Earlier == nil && !v.Over() {
		return nil
	}
	all := slices.Clone(earlier)
	own := append([]*placement.Map{v.Map}, v.Earlier...)
	if v.Over() {
		own = own[:1]
	}
	for _, m := range own {
		if !slices.ContainsFunc(all, func(other *placement.Map) bool { return other.ID() == m.ID() }) {
			all = append(all, m)
		}
	}
	slices.SortFunc(all, func(a, b *placement.Map) int { return int(b.Epoch()) - int(a.Epoch()) })
	return all
}

// clusters are maps as a store keeps them; none where nobody knows the earlier ones.
func clusters(m *placement.Map, earlier []*placement.Map) (all []events.Cluster) {
	if earlier == nil {
		return nil
	}
	all = append(all, m.Cluster())
	for _, m := range earlier {
		all = append(all, m.Cluster())
	}
	return all
}

// FinishMapChange forgets the earlier maps when no node holds records by them any more. It waits
// for the disk.
func (n *Node) FinishMapChange() error {
	n.mapMu.Lock()
	defer n.mapMu.Unlock()
	v := n.members.View()
	if !v.Over() || len(n.Store.Maps()) == 1 {
		return nil
	}
	if err := n.Store.SetMaps(v.Map.ID(), clusters(v.Map, []*placement.Map{})); err != nil {
		return fmt.Errorf("end the change to map %s: %w", v.Map.ID(), err)
	}
	n.members.SetMap(v.Map, []*placement.Map{}, true)
	return nil
}
