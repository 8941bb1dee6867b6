package archive

import (
	"bufio"
	"bytes"
	"cmp"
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

// This file finds and reads the file that now holds some part of the journal.
//
// A merge replaces some segments of the journal. The time between two merges is a generation, and each generation
// keeps the segments that were replaced at its end, which are called retired. Later, a fold may combine several old
// generations into one, which has a single thin file instead of retired segments.
//
// A place is an offset in a segment. A merge reuses segment numbers, so a [history.Position] adds the number of a
// generation, in its field Merge.

// extent is an open file with a part of the journal. The file is one of these:
//
//   - a current segment;
//   - a retired segment;
//   - a thin file, which has the lines of many segments, without their busiest keys. The extent is then a range of
//     consecutive segments in it.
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
	all := generationsFrom(a.generations, p.Merge)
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

// previousSegment returns the end of the segment that preceded p's in its generation, or zero if there was none.
func (a *Archive) previousSegment(p history.Position) (history.Position, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := generationsFrom(a.generations, p.Merge)
	if all == nil {
		return p, errTrimmed
	}

	var previous history.Position
	consider := func(n uint32) {
		if previous.Segment < n && n < p.Segment {
			previous = history.Position{Merge: p.Merge, Segment: n, Offset: endOfSegment}
		}
	}

	// A segment of p's generation is now in one of three places. A merge that ended this generation or a later one has
	// retired it to the archive, or a fold has replaced it with a thin file, or it is still in the journal.
	for _, g := range all {
		for n := range g.retired {
			consider(n)
		}
		if g.thin != nil {
			for _, r := range g.thin.Segments {
				// A thin file replaces ranges of segments. Take the number in this range that is closest below p's.
				consider(max(r.First, min(r.Last, p.Segment-1)))
			}
		}
	}

	for _, s := range a.o.Segments() {
		consider(s.Number)
	}
	return previous, nil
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
	// A seal states its own offset. One that is elsewhere does not end the segment.
	if line.Kind == segment.KindSeal && line.Sealed == l.Offset {
		next = line.Header.Through + 1
	}
	return nil, next, nil
}

// scan visits the extent's lines in [start, end), and returns where the journal continues.
func (e *extent) scan(start, end place, visit visitor) (next place, err error) {
	if e.owner.thin != nil {
		if end.Segment > e.segments.Last {
			end = place{Segment: e.segments.Last + 1}
		}
		return end, e.scanThin(start, end, visit)
	}

	// The journal continues at end if that is in this segment, and otherwise where the segment's seal says.
	size := e.size
	if start.Segment == end.Segment {
		size = end.Offset
		next = end
	}
	err = segment.ScanLines(e, min(start.Offset, size), size, func(off int64, raw []byte, _ bool) error {
		l := placedLine{place{start.Segment, off}, raw}
		key, nextSegment, err := e.keyOf(l)
		switch {
		case key != nil:
			return visit(l, key)
		case nextSegment > 0:
			next = place{Segment: nextSegment}
			return segment.ErrStop
		}
		return err
	})
	if err == nil && !start.before(next) { // next is still zero if the seal is missing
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
	// The block that contains end is included. A search returns len(all) for a place after all blocks.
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

	// Earlier scans have built a digest of the keys from some offset to the end of the file. If q selects none of
	// those keys, skip that part.
	known := e.digest()
	unreadEnd := end.Offset
	if known != nil && !known.mayMatch(q) {
		unreadEnd = min(unreadEnd, known.from)
	}

	// A scan from the end of a segment must meet the seal first.
	sealDue := unreadEnd == endOfSegment
	err := scanLinesBackward(e, start.Offset, min(unreadEnd, e.size), func(off int64, raw []byte) error {
		l := placedLine{place{end.Segment, off}, raw}
		key, nextSegment, err := e.keyOf(l)
		if err != nil {
			return err
		}
		if sealDue && nextSegment == 0 {
			return errDamaged(e.name, segment.ErrNoEnd)
		}
		sealDue = false

		known.extend(off, unreadEnd, key)
		unreadEnd = off
		if key == nil {
			return nil
		}
		return visit(l, key)
	})

	// If no line was read, the seal is missing, unless the scan was to stop at the very end of the file. An empty
	// file lacks its seal in any case.
	nothingToRead := start.Offset > 0 && start.Offset == e.size
	if err == nil && sealDue && !nothingToRead {
		return errDamaged(e.name, segment.ErrNoEnd)
	}
	return err
}

// extend adds the line in [start, end) to d, if it directly precedes the stretch that d covers. A new digest begins at
// endOfSegment, so a scan from there adds its first line. key is nil for a line without one. d may be nil.
func (d *digest) extend(start, end int64, key []byte) {
	if d != nil && end == d.from {
		d.from = start
		if key != nil {
			d.add(key)
		}
	}
}

// digest returns the filter of keys that earlier scans have built for the extent's segment. A current segment has none,
// because a merge may replace it.
func (e *extent) digest() *digest {
	if e.owner.digests == nil {
		return nil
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
	if errors.Is(err, segment.ErrStop) {
		return raw, nil
	}
	// Without an error, the line was there during the scan that found p, but its key has since been thinned out.
	return nil, cmp.Or(err, errTrimmed)
}

// scanLinesBackward calls each with the lines of f between two offsets, the last one first and without its newline. It
// ignores any bytes after the last newline. raw is valid only during the call.
func scanLinesBackward(f io.ReaderAt, start, end int64, each func(off int64, raw []byte) error) error {
	const minRead = 128 << 10

	var block []byte // the bytes from offset end on that have been read, but not yet passed to each
	var starts []int // the offsets in block at which lines begin
	for end > start {
		// Put the preceding bytes in front. Reads grow for a very long line, so that it is not moved too often.
		carried := len(block)
		size := int(min(end-start, int64(max(minRead, carried/2))))
		end -= int64(size)

		block = slices.Grow(block, size)[:size+carried]
		copy(block[size:], block[:carried])
		if n, err := f.ReadAt(block[:size], end); n < size {
			return fmt.Errorf("read %d bytes of history at %d: %w", size, end, err)
		}

		// Search forward, because bytes.LastIndexByte is several times slower than bytes.IndexByte.
		starts = starts[:0]
		if end == start { // otherwise the first line may begin in the preceding block
			starts = append(starts, 0)
		}
		for at := 0; ; {
			length := bytes.IndexByte(block[at:], '\n')
			if length < 0 {
				break
			}
			at += length + 1
			starts = append(starts, at)
		}

		for i := len(starts) - 1; i > 0; i-- {
			newline := starts[i] - 1
			if err := each(end+int64(starts[i-1]), block[starts[i-1]:newline:newline]); err != nil {
				return err
			}
		}
		block = block[:bytes.IndexByte(block, '\n')+1]
	}
	return nil
}
