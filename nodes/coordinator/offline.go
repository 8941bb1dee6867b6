package coordinator

import "dht/events"

// PrimaryOf returns the key whose record decides the transaction of the intent in r.
func PrimaryOf(r events.Record) []byte { return intentIn(r).primary }

// ResolveLocally returns the record that replaces the intent in r, judging only by primary: the record of its
// [PrimaryOf] key in the same store. It is for reading the store of a stopped node. With several copies the result may
// be out of date, like any record of one replica. It reports false if the intent cannot be parsed.
func ResolveLocally(r, primary events.Record) (_ events.Record, ok bool) {
	in, decides := intentIn(r), intentIn(primary)
	committed := decides != nil && decides.transaction == in.transaction && decides.committed
	switch write := in.release(committed); write.Update {
	case events.UpdateSet:
		r.Value, r.Expires = write.Value, write.Expires
	case events.UpdateDelete:
		r.Value, r.Expires, r.Deleted = nil, 0, true
	default:
		return r, false
	}
	return r, true
}

// intentIn returns the intent that r holds, or nil.
func intentIn(r events.Record) *intent {
	a := events.Answer{Status: events.StatusFound, Value: r.Value, Expires: r.Expires, Version: r.Version}
	return intentOf(r.Key, &a)
}
