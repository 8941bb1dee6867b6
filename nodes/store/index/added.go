package index

import (
	"encoding/binary"
	"slices"
)

// Added is a batch of new keys that do not appear in listings yet. Inserting keys into the index's order is several
// times faster if they are roughly sorted first. That sorting is slow, but needs no lock. So the caller collects the
// keys with [Index.Take], sorts them with [Added.Arrange], and inserts them with [Index.SortIn].
type Added struct {
	keys []uint64 // four bytes of each key, and its ref
	skip int      // length of the common prefix that precedes those bytes
}

// Len returns the number of keys.
func (l *Added) Len() int { return len(l.keys) }

// Arrange roughly sorts the keys. It needs no lock.
func (l *Added) Arrange() { slices.Sort(l.keys) }

// Unsorted returns the number of new keys that do not appear in listings yet, except those that [Index.Take] has moved
// to a batch.
func (x *Index) Unsorted() int { return len(x.order.added) }

// Sort makes up to n new keys show in listings, the oldest first.
func (x *Index) Sort(n int) { x.order.sort(&x.arena, x.order.take(n)) }

// Take moves up to n new keys to l, the oldest first, for [Index.SortIn].
func (x *Index) Take(l *Added, n int) {
	waiting := x.Unsorted()
	refs := x.order.take(n)
	// The first call sets up the batch. Bytes that the keys have in common would not help to sort them, so they are
	// skipped. The prefix comes from this call's keys alone, which is enough for a rough order.
	if l.keys == nil {
		l.keys = make([]uint64, 0, waiting)
		l.skip = commonPrefix(&x.arena, refs)
	}
	for _, r := range refs {
		var begin [4]byte
		if key := x.entry(r).key(); len(key) > l.skip { // one that was removed has none
			copy(begin[:], key[l.skip:])
		}
		// The key's bytes go in the high half, so that sorting the integers sorts by those bytes.
		l.keys = append(l.keys, uint64(binary.BigEndian.Uint32(begin[:]))<<32|uint64(r))
	}
}

// SortIn takes up to n keys out of l, and makes them show in listings.
func (x *Index) SortIn(l *Added, n int) {
	refs := make([]Ref, min(n, len(l.keys)))
	for i := range refs {
		refs[i] = Ref(l.keys[i])
	}
	l.keys = l.keys[len(refs):]
	x.order.sort(&x.arena, refs)
}
