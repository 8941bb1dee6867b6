package archive

import (
	"errors"
	"sort"
)

var errMarksMissing = errors.New("marks are missing")

// markFinder searches the marks of history. A [mark] says where the journal ended at some time. A generation is a
// stretch of history without a merge of segments. A generation is called whole at first. It is called thin once it has
// been rewritten without its most often written keys; see scan.go.
//
// Only the first and the last mark of each generation are in memory. The others are read in parts: a part is the file
// of a whole generation, or one [block] of a thin one. The finder keeps the part that it has read last, because the
// next search of a scan usually needs the same part.
type markFinder struct {
	archive *Archive
	part    markPart
	marks   []mark // of part
}

// markPart identifies a result of [Archive.decodeMarks].
type markPart struct {
	generation uint64
	index      int
}

// around returns the first mark for which past is true, and the mark before it. Once past is true for a mark, it must
// be true for all later marks. If past is true for no mark, around returns the last mark twice. If past is true for
// every mark, around returns the first mark twice. all must not be empty.
func (f *markFinder) around(all []generation, past func(mark) bool) (before, found mark, err error) {
	i := sort.Search(len(all), func(i int) bool { return past(all[i].last) })
	switch {
	case i == len(all):
		return all[i-1].last, all[i-1].last, nil
	case i == 0 && past(all[0].first):
		return all[0].first, all[0].first, nil
	}

	g := &all[i]
	if err := f.loadPart(g, past); err != nil {
		return before, found, err
	}

	j := sort.Search(len(f.marks), func(j int) bool { return past(f.marks[j]) })
	if j < len(f.marks) && past(g.first) {
		// The two marks are in different generations. Return the mark from the file instead of g.first, because the
		// copy in memory lacks the list of authors.
		return all[i-1].last, f.marks[0], nil
	}
	if j == 0 || j == len(f.marks) { // the file contradicts the marks in memory
		return before, found, errDamaged(f.archive.path(g.fileName()), errMarksMissing)
	}
	return f.marks[j-1], f.marks[j], nil
}

// loadPart reads the part of g that has the first mark for which past is true.
func (f *markFinder) loadPart(g *generation, past func(mark) bool) error {
	part := markPart{generation: g.number}
	if g.thin != nil {
		// The search leaves out the last part, so that it returns that part if no earlier one has such a mark.
		part.index = sort.Search(g.markParts()-1, func(k int) bool { return past(mark{point: g.thin.Marks[k].Last}) })
	}
	if f.part == part {
		return nil
	}

	marks, err := f.archive.decodeMarks(g, part.index)
	if err != nil {
		return err
	}
	f.marks = marks
	f.part = part
	return nil
}

// after returns the earliest mark such that it and all later marks are after t on the clock of every node. If there is
// no such mark, it returns the last one.
func (f *markFinder) after(all []generation, t int64) (mark, error) {
	// The earliest time of a mark is what the slowest clock showed. These times are sorted only within a generation, so
	// go back from the end to the last generation that begins no later than t.
	i := len(all) - 1
	for i > 0 && all[i].first.Earliest() > t {
		i--
	}
	_, found, err := f.around(all[i:], func(m mark) bool { return m.Earliest() > t })
	return found, err
}
