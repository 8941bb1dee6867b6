package nodes

import "time"

// timedStore is a [Store] that measures its disk.
type timedStore interface {
	SyncTime() time.Duration
	DiskWait() time.Duration
}

// SyncTime returns how long the store's completed syncs have recently taken, or 0 if that is unknown. It never blocks.
func (n *Node) SyncTime() time.Duration {
	if s, ok := n.Store.(timedStore); ok {
		return s.SyncTime()
	}
	return 0
}

// DiskWait returns how long the store's oldest unfinished disk operation has been running, or 0 if there is none. One
// operation can take several syncs. It never blocks.
func (n *Node) DiskWait() time.Duration {
	if s, ok := n.Store.(timedStore); ok {
		return s.DiskWait()
	}
	return 0
}
