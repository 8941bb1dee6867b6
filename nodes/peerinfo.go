package nodes

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/members"
	"dht/nodes/placement"
)

// Members is what the node knows of the others.
func (n *Node) Members() *members.Table { return n.members }

// HandlePeerInfo takes what a node says of itself, this one's own words included, and the
// path on which it said so. An error says why this node cannot be on the same bus:
// another process has its name ([events.ErrNameTaken]), another map is in force at
// the same epoch or a newer one ([events.ErrStaleMap]), another cluster uses the same
// subjects ([events.ErrConfig]). Of two in conflict the one that has run for the
// shorter time has to go; the other learns nothing. A newer map of the same cluster is no
// conflict: the node follows it, see [Node.AdoptNewerMap].
//
// What is no answer to a question of this node's may be made up: whoever brings it
// asks its sender again where [members.Table.Conflict] is an error, and passes on
// that answer only, here or to [Node.AdoptNewerMap].
func (n *Node) HandlePeerInfo(info events.Info, path events.LinkPath) error {
	now := n.Clock.Now()
	if conflict := n.members.Conflict(info); conflict != nil {
		n.AdoptNewerMap(info)
		switch conflict = n.members.Conflict(info); { // it may follow the other one's map by now
		case conflict == nil:
		case errors.Is(conflict, members.ErrOlder):
			return conflict
		case !errors.Is(conflict, members.ErrNewerMap) && n.members.Younger(info, now):
			return conflict
		default:
			return nil
		}
	}
	if info.Node == n.Name { // itself, or who was this node before
		return nil
	}
	inForce := n.Map()
	if info.Map != inForce.ID() {
		n.reportMismatch(info.Map, info.Node)
	}
	// What is stamped here must stand against what another member still holds.
	if slices.Contains(n.members.View().Names(), info.Node) {
		_ = n.Clock.Admit(time.Time{}, info.Newest)
	}
	n.members.Hear(info, path, now)
	n.beginClock()
	n.handlePeerDate(info.Date, now)
	n.learnEarlierMaps(info)
	n.checkStore(&info)
	n.purgeIfClean()
	return nil
}

// learnEarlierMaps takes from a node that goes by the same map which ones before it are not over, where
// this one does not know: some node that has left may hold records. That none is left the other one
// knows from all nodes, this one included; and whoever has left may be gone by now, so that nobody
// else could say it.
func (n *Node) learnEarlierMaps(info events.Info) {
	known := n.members.View().Earlier
	isOver := len(info.Earlier) == 0 && len(known) > 0
	if info.Earlier == nil || info.Map != n.Map().ID() || known != nil && !isOver {
		return
	}
	_, earlier, err := mapsOf(info)
	if err != nil {
		return
	}
	n.mapMu.Lock()
	defer n.mapMu.Unlock()
	if s := n.current.Load(); s.Map.ID() == info.Map {
		n.members.SetMap(s.Map, earlier, s.clean)
	}
}

// AdoptNewerMap lets the node follow the map that info comes under, which its sender has confirmed,
// where that is a newer one of the same cluster, see [Node.AdoptMap]. If it cannot, for want of
// a disk or because it does not understand that map, it answers nothing but stale-map from
// then on: by the newer map others may own, and by now have stored, what this node would say
// is absent.
//
// Anybody on the bus can make up a node that this map does not know. Its word is enough for a
// map that this node has accepted itself, see [Store.Next]; else the node serves on, and only
// says of nothing that it is absent, as long as it hears of that map.
func (n *Node) AdoptNewerMap(info events.Info) {
	switch n.members.Yield(info, n.Clock.Now()) {
	case members.Doubted:
		if n.acceptedMap(info.Map) == nil || n.adoptMapOf(info) != nil {
			n.reportMismatch(info.Map, info.Node)
		}
	case members.Superseded:
		if err := n.adopt(info); err != nil {
			n.Notify(events.Event{Type: events.EventMapMismatch,
				Detail: fmt.Sprintf("map %s is in force, so says %s: %s holds %s and answers nothing by it any more: %v",
					info.Map, info.Node, n.Name, n.Map().ID(), err)})
		}
	case members.Unchanged:
		if newer := n.members.View().Newer; n.staleMapError() != nil && newer != nil && *newer == info.Map {
			_ = n.adopt(info) // the cause, such as a full disk, may be gone
		}
	}
}

// adopt follows the newer map of a member. If that fails, the node is unavailable.
func (n *Node) adopt(info events.Info) error {
	err := n.adoptMapOf(info)
	if err == nil {
		n.adoptErr.Store(nil)
		n.checkStore(&info)
		return nil
	}
	why := err.Error()
	if n.adoptErr.Store(&why); errors.Is(err, members.ErrOlder) {
		select {
		case n.obsolete <- err:
		default:
		}
	}
	return err
}

// Obsolete delivers a [*members.ObsoleteError] when the node learns that it was removed from the cluster while it was
// down. It is unavailable until it is started again with an empty store.
func (n *Node) Obsolete() <-chan error { return n.obsolete }

// adoptMapOf goes by the map that another node goes by.
func (n *Node) adoptMapOf(info events.Info) error {
	m, earlier, err := mapsOf(info)
	if err != nil {
		return err
	}
	_ = n.Clock.Admit(time.Time{}, info.Newest) // what is written by the new map stands against that
	return n.AdoptMap(m, earlier)
}

// mapsOf are the map that a node holds, and those before it that are not over.
func mapsOf(info events.Info) (m *placement.Map, earlier []*placement.Map, err error) {
	if m, err = placement.New(info.Cluster); err == nil {
		earlier, err = placement.ParseAll(info.Earlier)
	}
	return m, earlier, err
}

// reportMismatch notes that who believes in another map: nobody's word yet, but a reason
// to ask the nodes what they hold.
func (n *Node) reportMismatch(other events.MapID, who string) {
	if n.members.Mismatch(other, n.Clock.Now()) {
		n.Notify(events.Event{Type: events.EventMapMismatch,
			Detail: fmt.Sprintf("%s believes in map %s, %s holds %s", who, other, n.Name, n.Map().ID())})
	}
}

// absenceError is why the node cannot say that a key is absent; nil when it can.
func (n *snapshot) absenceError(v *members.View, now time.Time) error {
	if !v.Doubted(now) {
		return nil
	}
	return fmt.Errorf("%w: a newer one was heard of, by which another node may have the key, and %s still holds %s",
		events.ErrStaleMap, n.Name, n.Map.ID())
}

// purgeIfClean lets tombstones go when no older record of their keys can come from
// another node, and no tombstone has yet to be brought to one: until then they keep deleted
// keys deleted. Where keys have several copies that takes more, see package repair.
func (n *Node) purgeIfClean() {
	if s := n.current.Load(); !s.replicated() && n.members.View().Over() {
		n.Store.Forget(events.LastAt(time.UnixMilli(math.MaxInt64)))
	}
}
