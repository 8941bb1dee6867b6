package index

import (
	"bytes"
	"encoding/binary"
	"iter"
	"slices"
	"sort"
)

// order keeps entries sorted by key in runs of bounded length, at four bytes per entry. A lookup is two binary
// searches, and an insertion shifts half a run. That would dominate the cost of a new key, so insertion is deferred.
//
// A new entry waits in added, with flagAdded set, until sort inserts it.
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

// take takes up to n of the added entries out, the oldest first.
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
	at := position{}
	known := false
	for _, item := range sorted(a, o.counted(a, added)) {
		key := entry(a.at(item.ref)).key()
		if !known || !o.before(a, key, at) { // usually it directly follows the previous key
			at = o.seek(a, key)
		}
		at = o.insert(at, item.ref)
		at.i++
		known = true
	}
}

// counted removes stale and duplicate refs in place, and clears flagAdded on the rest. A ref is stale if its key was
// removed while it waited.
func (o *order) counted(a *arena, refs []Ref) []Ref {
	return slices.DeleteFunc(refs, func(r Ref) bool {
		e := entry(a.at(r))
		counts := e.has(flagAdded)
		e.setFlags(e.flags() &^ flagAdded)
		return !counts
	})
}

// prune removes stale refs from o.added.
func (o *order) prune(a *arena) {
	refs := o.counted(a, o.added)
	o.added = nil
	for _, r := range refs {
		o.add(a, r)
	}
}

// maxRun is the number of entries at which a run is split.
const maxRun = 512

// position is one in the order; i may be the length of the run.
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

// split halves a run, and returns where the position in it went. A run that grows at the
// end of all, as with rising keys, is left full.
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

// remove takes out an entry that is there.
func (o *order) remove(a *arena, r Ref) {
	if entry(a.at(r)).has(flagAdded) {
		return // sort passes over it, once its flags are cleared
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

// fetch prefetches entries, overlapping their cache misses. If it were inlined, the unused loads would be eliminated.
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

// build makes the order of entries, at once.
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

// commonPrefix is how many bytes all keys have in common.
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
