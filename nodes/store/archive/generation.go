package archive

import (
	"sort"

	"dht/nodes/history"
)

// This file has the terms in which history names a line of the journal.
//
// The journal consists of numbered files, its segments. A merge rewrites some of them, so the same segment and offset
// can hold different lines before and after it. History is therefore divided into numbered generations, each of which
// has no merge within it. A segment and an offset are a place. A place and a generation name one line for good.
//
// A generation keeps marks, which say where the journal ended at which time. It also keeps the inputs of the merge
// that ended it, its retired segments.
//
// To save space, a thin file may later replace several old generations. It lacks their most often written keys, and
// acts as one generation with the number of the first. Any other generation, such as the current one, is called whole.

// place is an offset in a segment.
type place struct {
	Segment uint32 `json:"segment"`
	Offset  int64  `json:"bytes"`
}

// journalStart is before every line.
var journalStart place

func (p place) before(q place) bool {
	if p.Segment != q.Segment {
		return p.Segment < q.Segment
	}
	return p.Offset < q.Offset
}

func later(p, q place) place {
	if p.before(q) {
		return q
	}
	return p
}

// inGeneration returns the position of p in the journal as it was in a generation.
func (p place) inGeneration(generation uint64) history.Position {
	return history.Position{Merge: generation, Segment: p.Segment, Offset: p.Offset}
}

func placeOf(p history.Position) place { return place{p.Segment, p.Offset} }

// generation summarizes the files with one number. Its retired segments are the inputs of the merge that ended it.
type generation struct {
	number      uint64
	first, last mark
	size        int64              // of the valid marks, or of the thin file
	retired     map[uint32]int64   // sizes by segment number
	digests     map[uint32]*digest // of those segments
	thin        *thinIndex         // nil for a whole generation; thin ones come first
}

// since returns the earliest time at which the values of the keys can be reconstructed, if g is the oldest generation.
//
// Nodes write their marks independently, so the values at a time are computed from all lines within [history.Window] of
// it. If the journal had been merged before g's first mark, lines from just before that mark may be gone.
func (g *generation) since() int64 {
	if g.first.Merged {
		return g.first.Time + history.Window.Milliseconds()
	}
	return g.first.Time
}

// bytes estimates the disk space that g takes.
func (g *generation) bytes() int64 {
	const block = 4 << 10
	n := max(g.size, block)
	for _, size := range g.retired {
		n += max(size, block)
	}
	return n
}

func totalBytes(all []generation) (n int64) {
	for i := range all {
		n += all[i].bytes()
	}
	return n
}

// whole returns the generations that are not thin. The last generation is never thin.
func whole(all []generation) []generation {
	for len(all) > 0 && all[0].thin != nil {
		all = all[1:]
	}
	return all
}

// generationsFrom returns the generations from the given number on, or nil if that is not in all. If a thin file has
// replaced the generation with that number, the result begins with the thin file.
func generationsFrom(all []generation, number uint64) []generation {
	after := sort.Search(len(all), func(i int) bool { return all[i].number > number })
	if after == 0 || number > all[len(all)-1].number {
		return nil
	}
	return all[after-1:]
}

// layoutsFrom drops the layouts that had been replaced by time t. A layout records a change of the cluster maps
// that the node used, and Latest is the time by which that change had certainly happened.
func layoutsFrom(layouts []history.Layout, t int64) []history.Layout {
	for len(layouts) > 1 && layouts[1].Latest <= t {
		layouts = layouts[1:]
	}
	return layouts
}
