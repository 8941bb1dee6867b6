package nodes

import "dht/events"

// Forget lets tombstones up to v go, where keys have several copies: each node holds them or
// something newer, and nothing older is on its way to any. What is as old is promised to nobody
// any more, so that it could not take their place.
func (n *Node) Forget(v events.Version) {
	n.promises.cover(v, func(err error) {
		if err != nil {
			return // the next time will do
		}
		n.promises.raise(v)
		n.forgotten.Store(&v)
		n.Store.Forget(v)
	})
}

// Forgotten is up to where tombstones may be gone.
func (n *Node) Forgotten() (v events.Version) {
	if f := n.forgotten.Load(); f != nil {
		v = *f
	}
	return v
}

// Passed is how far the node's clock has come for good: it stamps nothing as old any more, also after a crash.
func (n *Node) Passed() events.Version {
	now := n.Clock.Next()
	n.promises.cover(now, func(error) {}) // so that it is further the next time
	if mark := n.promises.mark(); mark.Compare(now) < 0 {
		return mark
	}
	return now
}
