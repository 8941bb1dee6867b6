package store

import (
	"dht/events"
	"dht/nodes/store/index"
)

// lookup holds the results of one batched index lookup for several changes. Looking keys up together overlaps their
// cache misses. The slices are parallel: element i of each belongs to change i.
type lookup struct {
	changes []events.Change
	hashes  []uint64
	refs    []index.Ref // of the keys' entries, 0 where nothing is known
	heads   []head
}

// head is a key's current record without its value. It is set only for a blind change ([events.Change.Blind]). Such a
// change ignores the current value, so the index alone can supply its record.
type head struct {
	record events.Record
	err    error
}

// look finds the index entry for each change in requests, and the head for each blind one.
func (l *lookup) look(j *Journal, requests []request) {
	l.reset()
	for _, r := range requests {
		l.changes = append(l.changes, r.changes...)
	}
	for i := range l.changes {
		l.hashes = append(l.hashes, j.index.Hash(l.changes[i].Key))
	}

	j.mu.RLock()
	defer j.mu.RUnlock()
	l.refs = j.index.FindAll(l.hashes, l.refs, func(i int) []byte { return l.changes[i].Key })
	for i, r := range l.refs {
		var h head
		if c := &l.changes[i]; c.Blind {
			h.record, _, h.err = j.recordAt(c.Key, r, true)
		}
		l.heads = append(l.heads, h)
	}
}

// reset empties l and frees oversized buffers.
func (l *lookup) reset() {
	if cap(l.changes) > maxKeptEntries {
		*l = lookup{}
	}
	clear(l.changes) // the callers' slices
	clear(l.heads)
	l.changes = l.changes[:0]
	l.hashes = l.hashes[:0]
	l.heads = l.heads[:0]
}
