package nodes

import "dht/events"

// PurgeTombstones allows tombstones up to v to be purged, where keys have several copies. The caller knows that every
// owner holds them or something newer, and that nothing older is in flight. The node rejects ballots up to v from then
// on, so that a deleted value cannot return.
func (n *Node) PurgeTombstones(v events.Version) {
	n.promises.reserveUpTo(v, func(err error) {
		if err != nil {
			return // the next call tries again
		}
		n.promises.raise(v)
		n.purgedUpTo.Store(&v)
		n.Store.Forget(v)
	})
}

// PurgedUpTo returns the version up to which tombstones may have been purged.
func (n *Node) PurgedUpTo() (v events.Version) {
	if f := n.purgedUpTo.Load(); f != nil {
		v = *f
	}
	return v
}

// ClockWatermark returns a version that all of the node's future versions exceed, also after a crash.
func (n *Node) ClockWatermark() events.Version {
	now := n.Clock.Next()
	n.promises.reserveUpTo(now, func(error) {}) // advance the reservation for the next call
	if mark := n.promises.reservation(); mark.Compare(now) < 0 {
		return mark
	}
	return now
}
