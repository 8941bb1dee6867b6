package coordinator

import (
	"bytes"
	"fmt"

	"dht/events"
	"dht/nodes"
)

// intent replaces a key's record while a transaction commits. It locks the key, and holds everything that any node
// needs to finish the transaction.
type intent struct {
	key     []byte
	version events.Version // of the write that stored it; zero if it is not stored

	transaction events.Version
	primary     []byte         // the key whose intent decides
	undo, redo  events.Request // replace it after an abort, and after the commit

	// Only the primary's intent has these.
	committed   bool
	secondaries [][]byte // all other keys
}

const (
	statePending   = "pending"
	stateCommitted = nodes.IntentCommitted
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

// intentOf parses the answer to a raw get of key, and returns nil if the key holds no intent. An intent that cannot be
// parsed belongs to no transaction; its undo keeps it as an ordinary value.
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

// store returns the update that writes the intent.
func (in *intent) store() events.Request {
	return events.Request{Key: in.key, Update: events.UpdateSet, Value: in.encode(), Expires: events.IntentExpires}
}

// replace makes r conditional on the intent still being there.
func (in *intent) replace(r events.Request) events.Request {
	r.Key, r.If, r.Before = in.key, events.IfVersion, in.version
	return r
}

// release returns the update that removes the intent. A key that was only read is restored in either case.
func (in *intent) release(committed bool) events.Request {
	if committed && in.redo.Update != events.UpdateRead {
		return in.replace(in.redo)
	}
	return in.replace(in.undo)
}

// checkSize returns an error if the intent is too large to be stored.
func (in *intent) checkSize() error {
	if size := len(in.encode()) + len(stateCommitted) - len(statePending); size > events.MaxValue {
		return fmt.Errorf("%w: a transaction stores the old and new value of %q together, %d bytes, and the limit is %d; "+
			"nothing was done, write this key by itself", events.ErrTooLarge, in.key, size, events.MaxValue)
	}
	return nil
}

// Resolve removes the intents of keys, for a transaction whose node seems to have failed. It completes a committed
// transaction and aborts any other. That is safe at any time, also on several nodes at once. Resolve does not wait;
// after a failure the next request that meets the intent tries again.
func (c *Proposer) Resolve(keys ...[]byte) {
	k := rawKeys{c.engine, events.LevelQuorum}
	forEach(len(keys), func(i int, done func(error)) {
		k.resolve(keys[i], func(error) { done(nil) })
	}, func(error) {})
}

func (k rawKeys) resolve(key []byte, done func(error)) {
	k.read(key, done, func(in *intent) {
		if in == nil {
			done(nil)
			return
		}
		k.read(in.primary, done, func(primary *intent) {
			switch {
			case primary == nil || primary.transaction != in.transaction: // aborted: a committed primary is released last
				k.release(in, false, done)
			case !primary.committed:
				k.abort(primary, done)
			case bytes.Equal(key, primary.key):
				k.complete(primary, done)
			default:
				k.release(in, true, done)
			}
		})
	})
}

// abort releases the primary first: from then on the transaction cannot commit.
func (k rawKeys) abort(primary *intent, done func(error)) {
	k.update(primary.release(false), func(_ events.Version, err error) {
		if err != nil { // it may have committed just now
			done(err)
			return
		}
		k.releaseSecondaries(primary, done)
	})
}

// complete releases the primary last, because it is the proof of the commit.
func (k rawKeys) complete(primary *intent, done func(error)) {
	k.releaseSecondaries(primary, func(err error) {
		if err != nil {
			done(err)
			return
		}
		k.release(primary, true, done)
	})
}

func (k rawKeys) releaseSecondaries(primary *intent, done func(error)) {
	forEach(len(primary.secondaries), func(i int, done func(error)) {
		k.read(primary.secondaries[i], done, func(in *intent) {
			if in == nil || in.transaction != primary.transaction {
				done(nil)
				return
			}
			k.release(in, primary.committed, done)
		})
	}, done)
}

// read calls next with the key's intent, or nil if it has none, or calls failed with an error.
func (k rawKeys) read(key []byte, failed func(error), next func(*intent)) {
	k.do(events.OpGet, events.Request{Key: key}, func(a events.Answer, err error) {
		if err != nil {
			failed(err)
			return
		}
		next(intentOf(key, &a))
	})
}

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
