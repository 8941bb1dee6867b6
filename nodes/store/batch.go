package store

import (
	"bytes"

	"dht/events"
)

// batch is what has been decided and is not yet durable.
type batch struct {
	entries []Entry
	bytes   int            // of keys and values, and a little for each
	last    map[uint64]int // by hash of the key: the last one decided
}

// maxSpareLast is how many entries a batch keeps room for.
const maxSpareLast = 4 << 10

// reset empties the batch. What only a large one needs is given back.
func (b *batch) reset() {
	clear(b.entries) // the callers' slices
	b.entries, b.bytes = b.entries[:0], 0
	if cap(b.entries) > maxSpareLast || b.last == nil {
		b.entries, b.last = nil, map[uint64]int{}
	}
	clear(b.last)
}

// find returns the last record decided for key; the zero one when that drops it.
func (b *batch) find(key []byte, hash uint64) (events.Record, bool) {
	i, ok := b.last[hash]
	for ok && i >= 0 {
		switch e := &b.entries[i]; {
		case !bytes.Equal(e.Record.Key, key):
			i = e.before
		case e.Dropped:
			return events.Record{}, true
		default:
			return e.Record, true
		}
	}
	return events.Record{}, false
}

// undo takes back all that was decided but the first n.
func (b *batch) undo(n int) {
	for i := len(b.entries) - 1; i >= n; i-- {
		e := &b.entries[i]
		if b.bytes -= e.size(); e.before >= 0 {
			b.last[e.hash] = e.before
		} else {
			delete(b.last, e.hash)
		}
	}
	clear(b.entries[n:])
	b.entries = b.entries[:n]
}

// add appends an entry.
func (b *batch) add(e Entry) {
	before, ok := b.last[e.hash]
	if !ok {
		before = -1
	}
	e.before = before
	b.last[e.hash] = len(b.entries)
	b.entries = append(b.entries, e)
	b.bytes += e.size()
}

// size is about what the entry takes in a log.
func (e *Entry) size() int { return len(e.Record.Key) + len(e.Record.Value) + 100 }
