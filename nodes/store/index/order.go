package index

import (
	"bytes"
	"encoding/binary"
	"iter"
	"slices"
	"sort"
)

// order keeps the entries of the index sorted by key, for listings. It stores a four-byte [Ref] for each entry, in
// runs: sorted slices of at most maxRun refs. A lookup is a binary search for the run, and another one within it.
//
// An insertion shifts half a run on average. That would dominate the cost of a new key, so insertion is deferred: a new
// entry waits in added, with flagAdded set, until sort inserts it.
type order struct {
	runs  [][]Ref // none is empty
	added []Ref   // entries with flagAdded, and some stale refs
}

// add queues a new entry for sorting.
func (o *order) add(a *arena, r Ref) {
	if e := entry(a.at(r)); !e.has(flagAdded) {
		e.setFlags(e.flags() | flagAdded)
		o.added = append(o.added, r)
	}
}

// take removes up to n refs from o.added and returns them, the oldest first.
func (o *order) take(n int) []Ref {
	n = min(n, len(o.added))
	taken := o.added[:n]
	o.added = o.added[n:]
	if len(o.added) == 0 {
		o.added = nil
	}
	return taken
}

// sort inserts entries that take has returned.
func (o *order) sort(a *arena, added []Ref) {
	a.fetch(added)
	// at is the position after the previous insertion, and known is false until there has been one. The new keys are
	// inserted in order, so at is often right for the next key too, which saves a search.
	at := position{}
	known := false
	for _, item := range sorted(a, o.stillAdded(a, added)) {
		key := entry(a.at(item.ref)).key()
		if !known || !o.before(a, key, at) {
			at = o.seek(a, key)
		}
		at = o.insert(at, item.ref)
		at.i++
		known = true
	}
}

// stillAdded returns the refs that still have to be inserted: it removes stale and duplicate refs in place, and clears
// flagAdded on the rest. A ref is stale if its key was removed while it waited, which has cleared the flag.
func (o *order) stillAdded(a *arena, refs []Ref) []Ref {
	return slices.DeleteFunc(refs, func(r Ref) bool {
		e := entry(a.at(r))
		waiting := e.has(flagAdded)
		e.setFlags(e.flags() &^ flagAdded)
		return !waiting
	})
}

// prune removes stale refs from o.added.
func (o *order) prune(a *arena) {
	refs := o.stillAdded(a, o.added)
	o.added = nil
	for _, r := range refs {
		o.add(a, r)
	}
}

// maxRun is the number of entries at which a run is split.
const maxRun = 512

// position is a place in the order: index i of a run. i may be the length of the run, which means its end.
type position struct{ run, i int }

// seek finds the first entry whose key is not below key.
func (o *order) seek(a *arena, key []byte) position {
	run := max(0, sort.Search(len(o.runs), func(n int) bool { return below(key, a, o.runs[n][0]) })-1)
	if len(o.runs) == 0 {
		return position{}
	}
	r := o.runs[run]
	return position{run, sort.Search(len(r), func(n int) bool { return !above(key, a, r[n]) })}
}

// before reports whether key is below all keys from at on.
func (o *order) before(a *arena, key []byte, at position) bool {
	if at.i < len(o.runs[at.run]) {
		return below(key, a, o.runs[at.run][at.i])
	}
	return at.run+1 == len(o.runs) || below(key, a, o.runs[at.run+1][0])
}

// below and above report whether key sorts before or after the key of the entry r.
func below(key []byte, a *arena, r Ref) bool { return bytes.Compare(key, entry(a.at(r)).key()) < 0 }
func above(key []byte, a *arena, r Ref) bool { return bytes.Compare(key, entry(a.at(r)).key()) > 0 }

// insert inserts an entry, and returns its position after any split.
func (o *order) insert(at position, r Ref) position {
	if len(o.runs) == 0 {
		o.runs = [][]Ref{make([]Ref, 0, maxRun)}
	}
	if len(o.runs[at.run]) == maxRun {
		at = o.split(at)
		if at.i == maxRun {
			panic("store: split run is full")
		}
	}
	o.runs[at.run] = slices.Insert(o.runs[at.run], at.i, r)
	return at
}

// split halves the full run that contains p, and returns the new position of p. If p is the end of the last run, as
// when keys arrive in ascending order, split leaves that run full and begins an empty one.
func (o *order) split(p position) position {
	half := maxRun / 2
	if p.run == len(o.runs)-1 && p.i == maxRun {
		half = maxRun
	}
	right := append(make([]Ref, 0, maxRun), o.runs[p.run][half:]...)
	o.runs[p.run] = o.runs[p.run][:half]
	o.runs = slices.Insert(o.runs, p.run+1, right)
	if p.i > half || half == maxRun {
		return position{p.run + 1, p.i - half}
	}
	return p
}

// remove takes out an entry, which must be in a run or waiting in o.added.
func (o *order) remove(a *arena, r Ref) {
	if entry(a.at(r)).has(flagAdded) {
		return // its ref in o.added becomes stale when the caller clears its flags
	}
	at := o.seek(a, entry(a.at(r)).key())
	o.runs[at.run] = slices.Delete(o.runs[at.run], at.i, at.i+1)
	if len(o.runs[at.run]) == 0 {
		o.runs = slices.Delete(o.runs, at.run, at.run+1)
	}
}

// ahead is the number of entries to prefetch. More would slow down short listings.
const ahead = 32

// from yields the entries from a position on, in chunks.
func (o *order) from(at position) iter.Seq[[]Ref] {
	return func(yield func([]Ref) bool) {
		for ; at.run < len(o.runs); at = (position{at.run + 1, 0}) {
			for refs := range slices.Chunk(o.runs[at.run][at.i:], ahead) {
				if !yield(refs) {
					return
				}
			}
		}
	}
}

// fetch prefetches entries, overlapping their cache misses. The result has no meaning, and only forces the loads. If
// fetch were inlined, the compiler would see that the result is unused, and eliminate the loads.
//
//go:noinline
func (a *arena) fetch(refs []Ref) (sum byte) {
	for _, r := range refs {
		e := entry(a.at(r))
		sum += e[0] + e[entryHead+e.keySize()-1]
	}
	return sum
}

// sortable is an entry with the first key bytes after the common prefix, which decide most comparisons.
type sortable struct {
	begin uint64
	ref   Ref
}

// sorted sorts entries by key.
func sorted(a *arena, refs []Ref) []sortable {
	common := commonPrefix(a, refs)
	items := make([]sortable, len(refs))
	for i, r := range refs {
		var begin [8]byte
		copy(begin[:], entry(a.at(r)).key()[common:])
		items[i] = sortable{binary.BigEndian.Uint64(begin[:]), r}
	}
	slices.SortFunc(items, func(x, y sortable) int {
		switch {
		case x.begin < y.begin:
			return -1
		case x.begin > y.begin:
			return 1
		}
		return bytes.Compare(entry(a.at(x.ref)).key(), entry(a.at(y.ref)).key())
	})
	return items
}

// build replaces the order with that of refs, sorting them all at once. It leaves an eighth of each run free for later
// insertions.
func (o *order) build(a *arena, refs []Ref) {
	o.runs = nil
	for chunk := range slices.Chunk(sorted(a, refs), maxRun*7/8) {
		run := make([]Ref, 0, maxRun)
		for _, item := range chunk {
			run = append(run, item.ref)
		}
		o.runs = append(o.runs, run)
	}
}

// commonPrefix returns the length of the prefix that the keys of all refs share.
func commonPrefix(a *arena, refs []Ref) int {
	if len(refs) == 0 {
		return 0
	}
	first := entry(a.at(refs[0])).key()
	common := len(first)
	for _, r := range refs {
		key := entry(a.at(r)).key()
		common = min(common, len(key))
		for common > 0 && !bytes.Equal(first[:common], key[:common]) {
			common--
		}
	}
	return common
}
