package archive

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"slices"
	"sort"

	"dht/nodes/history"
	"dht/nodes/store/segment"
)

// extent is an open file with a part of the journal as it was at some time. The file is one of these:
//
//   - a current segment;
//   - a retired segment, which a merge has replaced. History keeps it with the generation that the merge ended;
//   - a thin file, which replaces several old generations, without their busiest keys. The extent is then a range of
//     consecutive segments in it.
//
// A generation is a stretch of history between two merges. A place is an offset in a segment. See also scan.go.
type extent struct {
	segment.File
	name     string
	size     int64
	segments segmentRange
	owner    generation // the one that has retired it; zero for a current segment
}

// visitor receives a verified line that has a key. The slices are valid only during the call.
type visitor func(l placedLine, key []byte) error

// openExtent opens the file that holds p. It holds the lock, so that no merge replaces the file between finding and
// opening it.
func (a *Archive) openExtent(p history.Position) (_ *extent, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := from(a.generations, p.Merge)
	if a.closed || all == nil || p.Offset < 0 {
		return nil, errTrimmed
	}

	e := new(extent)
	e.owner, e.segments = locate(all, p.Segment)
	switch {
	case e.owner.thin != nil:
		e.name = a.path(e.owner.fileName())
	case e.owner.retired != nil:
		e.name = a.path(retiredName(e.owner.number, p.Segment))
	default:
		e.name = filepath.Join(a.o.Dir, segment.Name(p.Segment))
	}

	e.File, e.size, err = a.open(e.name)
	return e, err
}

// locate returns the generation whose file holds segment n, which is the oldest generation in all that has retired n.
// It returns the zero generation if n is still a current segment.
//
// It also returns the range of segments around n that must be read from the same file. That is just n, unless the file
// is a thin one, which holds many segments. The range then excludes the segments that an earlier thin file holds.
func locate(all []generation, n uint32) (generation, segmentRange) {
	unclaimed := segmentRange{Last: math.MaxUint32}
	for _, g := range all {
		if g.retired[n] > 0 {
			return g, segmentRange{n, n}
		}
		if g.thin == nil {
			continue
		}

		for _, r := range g.thin.Segments {
			switch {
			case r.Last < n:
				unclaimed.First = max(unclaimed.First, r.Last+1)
			case r.First > n:
				unclaimed.Last = min(unclaimed.Last, r.First-1)
			default:
				return g, segmentRange{max(r.First, unclaimed.First), min(r.Last, unclaimed.Last)}
			}
		}
	}
	return generation{}, segmentRange{n, n}
}

func (e *extent) damagedAt(off int64, why error) error {
	return errDamaged(e.name, fmt.Errorf("the line at %d: %w", off, why))
}

// keyOf verifies a line, and returns its key. For a seal, the line that ends a segment, it returns the number of the
// next segment instead. For any other line without a key, it returns nil and 0.
func (e *extent) keyOf(l placedLine) (key []byte, next uint32, err error) {
	if key, ok := segment.Key(l.raw); ok {
		return key, 0, nil
	}

	var line segment.Line
	if err := segment.Parse(l.raw, &line); err != nil {
		return nil, 0, e.damagedAt(l.Offset, err)
	}
	if line.Kind == segment.KindSeal && line.Sealed == l.Offset {
		next = line.Header.Through + 1
	}
	return nil, next, nil
}

// scan visits the extent's lines in [start, end), and returns where the journal continues.
func (e *extent) scan(start, end place, visit visitor) (next place, err error) {
	if e.owner.thin != nil {
		next = earlier(end, place{Segment: e.segments.Last + 1})
		return next, e.scanThin(start, next, visit)
	}

	size := e.size
	if start.Segment == end.Segment {
		size = end.Offset
		next = end
	}
	err = segment.ScanLines(e, min(start.Offset, size), size, func(off int64, raw []byte, _ bool) error {
		l := placedLine{place{start.Segment, off}, raw}
		key, following, err := e.keyOf(l)
		switch {
		case key != nil:
			return visit(l, key)
		case following > 0:
			next = place{Segment: following}
			return segment.ErrStop
		}
		return err
	})
	if err == nil && !start.before(next) {
		err = errDamaged(e.name, segment.ErrNoEnd)
	}
	return next, err
}

// blocks returns the blocks of a thin file that may have lines in [start, end). A block is a group of lines that is
// read as a whole.
func (e *extent) blocks(start, end place) []block {
	all := e.owner.thin.Lines
	first := sort.Search(len(all), func(i int) bool { return !all[i].Last.before(start) })
	last := sort.Search(len(all), func(i int) bool { return !all[i].Last.before(end) })
	return all[first:min(max(first, last)+1, len(all))]
}

func (e *extent) scanThin(start, end place, visit visitor) error {
	blocks := e.blocks(start, end)
	for i := range blocks {
		lines, err := blocks[i].readLines(e)
		if err != nil {
			return errDamaged(e.name, err)
		}
		if err := visitBetween(lines, start, end, visit); err != nil {
			return err
		}
	}
	return nil
}

// visitBetween visits those lines of a block that are in [start, end).
func visitBetween(lines []placedLine, start, end place, visit visitor) error {
	for _, l := range lines {
		if l.before(start) || !l.before(end) {
			continue
		}
		key, _ := segment.Key(l.raw) // verified when the thin file was written; the block's checksums cover it
		if err := visit(l, key); err != nil {
			return err
		}
	}
	return nil
}

// scanBackward visits the lines in [start, end), which must be in the extent, the last one first. It may skip lines
// that q does not select. The caller holds scanMu.
func (e *extent) scanBackward(start, end place, q *history.Query, visit visitor) error {
	if e.owner.thin != nil {
		return e.scanThinBackward(start, end, q, visit)
	}
	if end.Offset != endOfSegment && end.Offset > e.size {
		return errDamaged(e.name, segment.ErrNoEnd)
	}

	// The digest is a filter of the keys from offset known.from to the end of the file, built by earlier scans. If it
	// shows that q selects none of them, skip that part. From here on, at is the lowest offset that has been read or
	// skipped. It equals endOfSegment only while a scan from the end has neither read nor skipped a line.
	known := e.digest()
	at := end.Offset
	if !known.mayMatch(q) {
		at = min(at, known.from)
	}

	err := scanLinesBackward(e, start.Offset, min(at, e.size), func(off int64, raw []byte) error {
		l := placedLine{place{end.Segment, off}, raw}
		key, following, err := e.keyOf(l)
		if err != nil {
			return err
		}
		// A scan from the end of a segment must meet the seal first.
		if at == endOfSegment && following == 0 {
			return errDamaged(e.name, segment.ErrNoEnd)
		}

		// A digest covers one stretch up to the end of the file, so only the line just before that can extend it.
		extendsDigest := at == known.from
		at = off
		if extendsDigest {
			known.from = off
		}
		if key == nil {
			return nil
		}
		if extendsDigest {
			known.add(key)
		}
		return visit(l, key)
	})

	// No line was read, so the seal is missing, unless the scan was to stop at the very end of the file.
	endsAtStart := start.Offset > 0 && start.Offset == e.size
	if err == nil && at == endOfSegment && !endsAtStart {
		return errDamaged(e.name, segment.ErrNoEnd)
	}
	return err
}

// digest returns the filter of keys that earlier scans have built for the extent's segment. For a current segment it
// returns a new filter that is not kept, because a merge may replace the segment.
func (e *extent) digest() *digest {
	if e.owner.digests == nil {
		return newDigest(0)
	}
	n := e.segments.First
	if e.owner.digests[n] == nil {
		e.owner.digests[n] = newDigest(e.size)
	}
	return e.owner.digests[n]
}

func (e *extent) scanThinBackward(start, end place, q *history.Query, visit visitor) error {
	blocks := e.blocks(start, end)
	for i := range slices.Backward(blocks) {
		b := &blocks[i]
		if b.digest != nil && !b.digest.mayMatch(q) {
			continue
		}

		lines, err := b.readLines(e)
		if err != nil {
			return errDamaged(e.name, err)
		}
		if b.digest == nil {
			b.digest = newDigest(b.End - b.Start)
			for _, l := range lines {
				key, _ := segment.Key(l.raw)
				b.digest.add(key)
			}
		}

		slices.Reverse(lines)
		if err := visitBetween(lines, start, end, visit); err != nil {
			return err
		}
	}
	return nil
}

// lineAt returns the line at p.
func (e *extent) lineAt(p place) (raw []byte, err error) {
	if e.owner.thin == nil {
		raw, err = bufio.NewReader(io.NewSectionReader(e, p.Offset, max(e.size-p.Offset, 0))).ReadBytes('\n')
		if err != nil {
			return nil, e.damagedAt(p.Offset, err)
		}
		return raw[:len(raw)-1], nil
	}

	err = e.scanThin(p, place{p.Segment, p.Offset + 1}, func(l placedLine, _ []byte) error {
		raw = slices.Clone(l.raw)
		return segment.ErrStop
	})
	switch {
	case errors.Is(err, segment.ErrStop):
		return raw, nil
	// The line was there during the scan that found p, but its key has since been thinned out of the history.
	case err == nil:
		return nil, errTrimmed
	}
	return nil, err
}
