package store

import (
	"bytes"

	"dht/events"
)

// batch holds the entries that are decided but not yet durable. A change must see the earlier writes of its batch,
// which the index lacks. So the entries with the same key hash form a linked list, newest first. The map last has its
// head, and [Entry.before] is the index of the next older entry, or -1.
type batch struct {
	entries []Entry
	bytes   int            // estimated size in the log
	last    map[uint64]int // index of the latest entry for each key hash
}

// maxKeptEntries limits the entry capacity that is kept between batches.
const maxKeptEntries = 4 << 10

// reset empties the batch and frees oversized buffers.
func (b *batch) reset() {
	clear(b.entries) // the callers' slices
	b.entries = b.entries[:0]
	b.bytes = 0
	if cap(b.entries) > maxKeptEntries || b.last == nil {
		b.entries = nil
		b.last = map[uint64]int{}
	}
	clear(b.last)
}

// find returns the batch's latest record for key, and reports whether the batch has an entry for key. The record is
// zero if that entry drops the key.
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

// undo removes all entries after the first n.
func (b *batch) undo(n int) {
	for i := len(b.entries) - 1; i >= n; i-- {
		e := &b.entries[i]
		b.bytes -= e.size()
		if e.before >= 0 {
			b.last[e.hash] = e.before
		} else {
			delete(b.last, e.hash)
		}
	}
	clear(b.entries[n:])
	b.entries = b.entries[:n]
}

// add appends e, and makes it the head of the list for its hash.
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

// size estimates the entry's size in the log. The constant stands for the version, the checksum and the field names.
func (e *Entry) size() int { return len(e.Record.Key) + len(e.Record.Value) + 100 }
