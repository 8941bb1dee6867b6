package coordinator

import (
	"dht/events"
	"dht/events/intent"
)

// The store of a stopped node may hold intents. A tool that reads such a store cannot ask other nodes for the outcome,
// so it looks for the transaction's primary key in the same store.

// PrimaryOf returns the key whose record decides the transaction of the intent in r.
func PrimaryOf(r events.Record) []byte { return intentIn(r).Primary }

// ResolveLocally returns the record that replaces the intent in r, judging only by the store of a stopped node. stored
// holds, by key, all intents of that store, and the record of the key that [PrimaryOf] returns. With several copies the
// result may be out of date, like any record of one replica. ok is false if the store does not show the outcome, or the
// intent is malformed.
func ResolveLocally(r events.Record, stored map[string]events.Record) (_ events.Record, ok bool) {
	in := intentIn(r)
	committed, known := in.hasCommitted(stored)
	if !known {
		return r, false
	}
	return in.Released(r, committed)
}

// hasCommitted looks up the outcome of the intent's transaction in stored.
//
// The state of the primary's intent normally decides. A staged transaction is the exception: it has committed once all
// its keys are locked (see staged.go). If one of its locks is missing here, the outcome is not known, because other
// nodes may have that lock.
func (in *keyIntent) hasCommitted(stored map[string]events.Record) (committed, known bool) {
	isLocked := func(key []byte) bool {
		other := intentIn(stored[string(key)])
		return other != nil && other.Transaction == in.Transaction
	}

	record := stored[string(in.Primary)]
	// A transaction that commits releases its primary last. So if this key is still locked and the primary is not, the
	// transaction has aborted. But a staged transaction may have locked its primary on other replicas only. That is
	// possible if the primary's record here is older than the transaction. If this store has no record of the primary,
	// the outcome is not known either.
	if !isLocked(in.Primary) {
		mayLag := in.State == intent.Staged && record.Version.Compare(in.Transaction) < 0
		return false, record.Known() && !mayLag
	}

	primary := intentIn(record)
	if primary.State != intent.Staged {
		return primary.State == intent.Committed, true
	}
	for _, key := range primary.Secondaries {
		if !isLocked(key) {
			return false, false
		}
	}
	return true, true
}

// intentIn returns the intent that r holds, or nil.
func intentIn(r events.Record) *keyIntent {
	a := events.Answer{Status: events.StatusFound, Value: r.Value, Expires: r.Expires, Version: r.Version}
	return intentOf(r.Key, &a)
}
