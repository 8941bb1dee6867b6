package nodes

import "dht/events"

// PurgeTombstones lets tombstones up to v go, where keys have several copies: each node holds them or
// something newer, and nothing older is on its way to any. What is as old is promised to nobody
// any more, so that it could not take their place.
func (n *Node) PurgeTombstones(v events.Version) {
	n.promises.reserveUpTo(v, func(err error) {
		if err != nil {
			return // the next time will do
		}
		n.promises.raise(v)
		n.purgedUpTo.Store(&v)
		n.Store.Forget(v)
	})
}

// PurgedUpTo is up to where tombstones may be gone.
func (n *Node) PurgedUpTo() (v events.Version) {
	if f := n.purgedUpTo.Load(); f != nil {
		v = *f
	}
	return v
}

// ClockWatermark is how far the node's clock has come for good: it stamps nothing as old any more, also after a crash.
func (n *Node) ClockWatermark() events.Version {
	now := n.Clock.Next()
	n.promises.reserveUpTo(now, func(error) {}) // so that it is further the next time
	if mark := n.promises.reservation(); mark.Compare(now) < 0 {
		return mark
	}
	return now
}
