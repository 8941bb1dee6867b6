package coordinator

import (
	"bytes"
	"fmt"

	"dht/events"
)

// intent stands in place of a key's record while a transaction commits. It locks the key, and holds all that any node
// needs to finish the transaction.
type intent struct {
	key     []byte
	version events.Version // of the write that has stored it; zero: it is not stored

	transaction events.Version
	primary     []byte         // the key whose intent decides
	undo, redo  events.Request // replace it after an abort, and after the commit

	// Only the primary's intent has these.
	committed   bool
	secondaries [][]byte // all other keys
}

const (
	statePending   = "pending"
	stateCommitted = "committed"
)

// encode returns the value that is stored. It is a message of requests: a head, undo, redo, and the secondaries.
func (in *intent) encode() []byte {
	state := statePending
	if in.committed {
		state = stateCommitted
	}
	entries := []events.Request{{Key: in.primary, Version: in.transaction, Value: []byte(state)}, in.undo, in.redo}
	for _, key := range in.secondaries {
		entries = append(entries, events.Request{Key: key})
	}
	return events.AppendRequests(nil, entries...)
}

// intentOf reads the answer to a raw get of key. It is nil if the key holds no intent. One that cannot be read belongs
// to no transaction: its undo keeps it as an ordinary value.
func intentOf(key []byte, a *events.Answer) *intent {
	if a.Status != events.StatusFound || a.Expires != events.IntentExpires {
		return nil
	}
	in := &intent{key: key, version: a.Version, primary: key, undo: events.Request{Update: events.UpdateTouch}}
	var entries []events.Request
	for rest := bytes.Clone(a.Value); len(rest) > 0; {
		var r events.Request
		var err error
		if rest, err = events.NextRequest(rest, &r); err != nil {
			return in
		}
		entries = append(entries, r)
	}
	if len(entries) < 3 {
		return in
	}
	head := &entries[0]
	in.primary, in.transaction, in.committed = head.Key, head.Version, string(head.Value) == stateCommitted
	in.undo, in.redo = entries[1], entries[2]
	for _, r := range entries[3:] {
		in.secondaries = append(in.secondaries, r.Key)
	}
	return in
}

// store is the update that writes the intent.
func (in *intent) store() events.Request {
	return events.Request{Key: in.key, Update: events.UpdateSet, Value: in.encode(), Expires: events.IntentExpires}
}

// replace makes r an update that is done only while the intent stands.
func (in *intent) replace(r events.Request) events.Request {
	r.Key, r.If, r.Before = in.key, events.IfVersion, in.version
	return r
}

// release is the update that ends the intent. A key that was only read has no redo.
func (in *intent) release(committed bool) events.Request {
	if committed && in.redo.Update != events.UpdateRead {
		return in.replace(in.redo)
	}
	return in.replace(in.undo)
}

// checkSize refuses an intent that no node would store.
func (in *intent) checkSize() error {
	if size := len(in.encode()) + len(stateCommitted) - len(statePending); size > events.MaxValue {
		return fmt.Errorf("%w: a transaction keeps the old and the new value of %q together, %d bytes, and %d is the "+
			"most; nothing was done, write this key by itself", events.ErrTooLarge, in.key, size, events.MaxValue)
	}
	return nil
}
