package paxos

import "dht/events"

// lastClientWrite records which client write a tombstone represents. A tombstone can get a new version although no
// client has written the key: after an intent, after an expiry, or when it is written back. WATCH must not take such a
// version for a change.
//
// Only the key's coordinator keeps this record. If the record is lost, a WATCH merely fails needlessly.
type lastClientWrite struct {
	record events.Version // of the tombstone, or of an intent in its place
	write  events.Version // [events.Unwritten] if there was none
}

// of returns the version of the last write of a client that a record reflects.
func (o lastClientWrite) of(r *events.Record) events.Version {
	switch {
	case !r.Known():
		return events.Unwritten()
	case r.Version == o.record:
		return o.write
	}
	return r.Writing()
}

// isBookkeeping reports whether r, which has produced the record next, changes nothing for clients: it only locks a
// key, or unlocks a key that was absent.
func isBookkeeping(r *events.Request, next *events.Record) bool {
	unlocksAbsent := r.Restores() && r.Update == events.UpdateDelete
	return next.IsIntent() || unlocksAbsent
}

// keepLastClientWrite saves the [lastClientWrite] of a tombstone or intent that no client has written.
func (p *proposal) keepLastClientWrite() {
	record := &p.current.record
	hasNoValue := record.Deleted || record.IsIntent()
	if hasNoValue && !p.current.clientWrite.IsZero() {
		p.register.lastClientWrite = lastClientWrite{record: record.Version, write: p.current.clientWrite}
	}
}
