package coordinator

import "dht/events"

// origin says which write a record of an absent key stands for. A tombstone is stored under a new version also when no
// client has written: after an intent, after its value has expired, or to bring the owners to agree. A WATCH must not
// take that for a change. Only the key's coordinator remembers it, so losing it fails a WATCH needlessly, no more.
type origin struct {
	record events.Version // of the tombstone, or of an intent in its place
	write  events.Version // [events.Unwritten] if there was none
}

// of returns the version of the last write of a client that a record reflects.
func (o origin) of(r *events.Record) events.Version {
	switch {
	case !r.Known():
		return events.Unwritten()
	case r.Version == o.record:
		return o.write
	}
	return r.Writing()
}

// isBookkeeping reports whether a request that has made next only locks a key, or unlocks one that was absent.
func isBookkeeping(r *events.Request, next *events.Record) bool {
	return next.IsIntent() || r.Restores() && r.Update == events.UpdateDelete
}
