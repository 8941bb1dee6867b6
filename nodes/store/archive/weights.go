package archive

import (
	"bytes"
	"cmp"
	"math/bits"
	"slices"

	"dht/events"
	"dht/nodes/history"
)

// A [fold] replaces old history by a thin file, which leaves out some keys. Those keys are said to be cut, and this
// file chooses them. The goal is to fit a size limit, and to keep the rarely written keys. The code adds up the size of
// the lines of each key, arranges the keys as a tree of folders, and cuts the busiest parts of that tree.

// weight describes what the lines of some keys would add to a thin file.
type weight struct {
	bytes   int64
	periods uint64 // has a bit for each 64th of the file's time in which they were written
}

func (w *weight) add(other weight) {
	w.bytes += other.bytes
	w.periods |= other.periods
}

// busyness ranks keys for cutting: the highest value is cut first. The number of periods is squared, so that keys which
// are written all the time are cut before larger keys that nobody writes. The lines of the latter are only copies,
// which merges of the journal have made.
func (w *weight) busyness() int64 {
	n := int64(1 + bits.OnesCount64(w.periods))
	return w.bytes * n * n
}

// The approximate bytes that a thin file takes for a mark, and adds to an author and to a line.
const (
	thinMarkBytes = 72
	thinRunBytes  = 32
	thinLineBytes = 56
)

// lineScale weighs the lines of a fold, in journal order. Besides the line itself, a thin file needs its author, and
// the two marks that date it. The lines between the same two marks, an interval, share those costs.
type lineScale struct {
	fold        *fold
	interval    int             // the index of the mark after the previous line
	author      events.Author   // of the previous line in the interval
	paidFolders map[string]bool // those that have been charged for the interval's marks; at most maxFolders
}

// weigh returns the weight of the next line. mustCopy is false if the line itself stays in another file.
func (s *lineScale) weigh(l placedLine, key []byte, mustCopy bool) (w weight) {
	if i := s.fold.markAfter(l.place); i != s.interval {
		s.interval = i
		s.author = ""
		clear(s.paidFolders)
	}

	if mustCopy {
		w.bytes = int64(len(l.raw) + thinLineBytes)
	}
	if author := s.fold.authorAt(l.place); author != s.author {
		s.author = author
		w.bytes += int64(len(author) + thinRunBytes)
	}
	if s.interval == 0 { // the line is older than all marks, so it has no time
		return w
	}

	// Each folder is charged for the marks, because folders are cut independently.
	if folder := history.Folder(key, 0); !s.paidFolders[string(folder)] && len(s.paidFolders) < maxFolders {
		s.paidFolders[string(folder)] = true
		w.bytes += 2 * thinMarkBytes
	}

	// Note in which 64th of the fold's time the line was written.
	begin, end := s.fold.marks[0].Time, s.fold.marks[len(s.fold.marks)-1].Time+1
	w.periods = 1 << uint(64*(s.fold.marks[s.interval].Time-begin)/(end-begin))
	return w
}

// weights sums up lines by key, in bounded memory. The zero value is empty.
type weights struct {
	byScope [history.ScopePrefix + 1]map[string]*weight
	memory  int
}

// weightsMemory is how much memory [weights] uses before it counts further keys by folder. Each of the first three ways
// of counting in [weights.add] gets this much, so the total stays near three times as much.
const weightsMemory = 4 << 20

// add counts a line.
func (ws *weights) add(key []byte, w weight) {
	const entryOverhead = 64 // bytes

	// A key is counted by itself while there is memory. Each further weightsMemory that is used up makes the sets for
	// new keys coarser. For "app/user/7" they are the key, the keys directly in "app/user/", all under "app/", and all
	// that begin with "a".
	finestFirst := [...]history.Cut{
		{Name: key, Scope: history.ScopeKey},
		{Name: history.Parent(key), Scope: history.ScopeSiblings},
		{Name: key[:max(1, len(history.Folder(key, 0)))], Scope: history.ScopePrefix},
		{Name: key[:1], Scope: history.ScopePrefix},
	}
	for i, c := range finestFirst {
		if sum := ws.byScope[c.Scope][string(c.Name)]; sum != nil {
			sum.add(w)
			return
		}
		if ws.memory < (i+1)*weightsMemory || i == len(finestFirst)-1 {
			if ws.byScope[c.Scope] == nil {
				ws.byScope[c.Scope] = map[string]*weight{}
			}
			ws.byScope[c.Scope][string(c.Name)] = new(w)
			ws.memory += entryOverhead + len(c.Name)
			return
		}
	}
}

// cutsFor returns the keys that must go for the others to fit into limit bytes.
func (ws *weights) cutsFor(limit int64) history.Cuts {
	var all branch
	for scope, sums := range ws.byScope {
		for name, w := range sums {
			all.include(leaf{Name: []byte(name), Scope: history.Scope(scope), weight: *w})
		}
	}
	slices.SortStableFunc(all.leaves, func(a, b leaf) int { return bytes.Compare(a.Name, b.Name) })
	return all.cutsFor(limit)
}

// leaf is a set of keys that were counted together, and so are kept or cut together.
type leaf struct {
	history.Cut
	weight
}

// branch is a set of related keys, such as a folder.
type branch struct {
	weight
	leaves []leaf // sorted by name
}

func (b *branch) include(l leaf) {
	b.add(l.weight)
	b.leaves = append(b.leaves, l)
}

// cutsFor keeps the quietest parts of the branch whole, and looks for quiet keys within the others.
func (b *branch) cutsFor(limit int64) (cuts history.Cuts) {
	switch {
	case b.bytes <= limit:
		return nil
	case len(b.leaves) == 1:
		return history.Cuts{b.leaves[0].Cut}
	}

	parts := b.split()
	slices.SortStableFunc(parts, func(x, y *branch) int { return cmp.Compare(x.busyness(), y.busyness()) })

	// Keep whole parts, the quietest first, but hold back a quarter of the limit. The parts that do not fit share the
	// remaining bytes equally, and each is then split in the same way.
	allowance := limit / 4 // for the quiet keys of busy parts
	var busy []*branch
	for _, part := range parts {
		if part.bytes <= limit-allowance {
			limit -= part.bytes
		} else {
			busy = append(busy, part)
		}
	}

	for _, part := range busy {
		cuts = append(cuts, part.cutsFor(limit/int64(len(busy)))...)
	}
	return cuts
}

// split divides a branch of several leaves, if possible into its subfolders and one part for its other keys.
func (b *branch) split() []*branch {
	// The leaves are sorted, so the common prefix of the first and the last name is that of all.
	first := b.leaves[0].Name
	common := len(first)
	for !bytes.HasPrefix(b.leaves[len(b.leaves)-1].Name, first[:common]) {
		common--
	}

	// Divide by subfolder if there are several, or else into single leaves. If that would give more than maxParts
	// parts, the names are probably generated. Each would look quiet by itself, so they are grouped by their next byte
	// instead.
	const maxParts = 256
	folders := b.groupBy(func(l leaf) []byte { return history.Folder(l.Name, common) })
	switch {
	case len(folders) > 1 && len(folders) <= maxParts:
		return folders
	case len(b.leaves) <= maxParts:
		return b.groupBy(func(l leaf) []byte { return append([]byte{byte(l.Scope)}, l.Name...) })
	}
	return b.groupBy(func(l leaf) []byte { return l.Name[:min(common+1, len(l.Name))] })
}

func (b *branch) groupBy(partOf func(leaf) []byte) (parts []*branch) {
	byName := map[string]*branch{}
	for _, l := range b.leaves {
		name := string(partOf(l))
		if byName[name] == nil {
			byName[name] = new(branch)
			parts = append(parts, byName[name])
		}
		byName[name].include(l)
	}
	return parts
}
