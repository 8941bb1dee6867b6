package index

import (
	"bytes"

	"dht/events"
	"dht/nodes/store/segment"
)

// maxStale limits the list of new keys that are not sorted into the order yet; see added.go. The list may have twice as
// many keys as the index has entries, plus maxStale. Without listings, removed keys would otherwise accumulate there.
const maxStale = 1 << 16

// Page says how a listing goes on after one call of [Index.Keys] or [Index.Scan]. If At is set, the call has looked at
// walkStep entries without reaching the limit or the end. The caller then calls again, and passes At as after.
type Page struct {
	At   []byte // the key to resume after; nil at the limit or the end
	More bool   // the limit was reached, and more keys follow
}

// walkStep is how many entries one call of a listing looks at. It bounds how long the caller holds its lock.
const walkStep = 1000

// walk calls each with the entries in key order, from start on, until each returns false. New keys that are not sorted
// into the order yet are missing. After walkStep entries walk stops, and returns the last key. If it stops for another
// reason, it returns nil.
func (x *Index) walk(start []byte, each func(Ref, entry) bool) (at []byte) {
	looked := 0
	for refs := range x.order.from(x.order.seek(&x.arena, start)) {
		// Prefetch the entries, so that their cache misses overlap.
		x.arena.fetch(refs)
		for _, r := range refs {
			e := x.entry(r)
			if !each(r, e) {
				return nil
			}
			looked++
			if looked == walkStep {
				return bytes.Clone(e.key())
			}
		}
	}
	return nil
}

// successor returns the smallest key greater than after. For an empty one it returns nil, which precedes all keys.
func successor(after []byte) []byte {
	if len(after) == 0 {
		return nil
	}
	return append(bytes.Clone(after), 0)
}

// Keys appends the live keys that have prefix and follow after, in order, until keys has limit elements. visible
// receives the place of each key's line in the journal, and the key is skipped if it returns false. A damaged journal
// thus hides the keys whose records may be outdated. choose, if not nil, decides about each of the others.
func (x *Index) Keys(keys []events.KeyInfo, prefix, after []byte, limit int, choose func(key []byte) events.Choice,
	visible func(segment.Place) bool) ([]events.KeyInfo, Page) {
	start := prefix
	more := false
	if bytes.Compare(after, prefix) >= 0 {
		start = successor(after)
	}

	at := x.walk(start, func(r Ref, e entry) bool {
		if !bytes.HasPrefix(e.key(), prefix) {
			return false
		}
		if !e.has(flagListed) || !visible(e.place()) {
			return true
		}

		choice := events.ListKey
		if choose != nil {
			choice = choose(e.key())
		}
		more = choice == events.EndAtKey || len(keys) >= limit
		if !more && choice == events.ListKey {
			keys = append(keys, x.info(r, e))
		}
		return !more
	})
	return keys, Page{at, more}
}

// Scan is like [Index.Keys], but appends all records without values, including tombstones and expired ones.
func (x *Index) Scan(records []events.Record, after []byte, limit int,
	visible func(segment.Place) bool) ([]events.Record, Page) {
	// The capacities are only estimates that save allocations. They assume 24 bytes for a key.
	if records == nil {
		records = make([]events.Record, 0, min(limit, 2*walkStep, x.known))
	}
	keys := make([]byte, 0, 24*min(limit-len(records), walkStep, x.known)) // one allocation for many
	more := false

	at := x.walk(successor(after), func(r Ref, e entry) bool {
		if !visible(e.place()) {
			return true
		}
		more = len(records) >= limit
		if !more {
			from := len(keys)
			keys = append(keys, e.key()...)
			records = append(records, x.Head(keys[from:len(keys):len(keys)], r))
		}
		return !more
	})
	return records, Page{at, more}
}

func (x *Index) info(r Ref, e entry) events.KeyInfo {
	info := events.KeyInfo{Key: bytes.Clone(e.key()), Version: x.writing(r, e), Bytes: int64(e.valueSize())}
	if e.has(flagExpires) {
		info.Expires = x.expiry.times[r]
	}
	return info
}
