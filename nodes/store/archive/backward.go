package archive

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"slices"
	"sort"
	"time"

	"dht/nodes/history"
	"dht/nodes/store/segment"
)

const (
	firstPageScan = 1 << 20 // bytes read for the first page, which often is the only one needed
	pageScan      = 4 << 20 // and for each later one
	backwardBlock = 128 << 10

	endOfSegment = math.MaxInt64 // the offset of a cursor that has yet to read a segment's seal
)

// backwardScan builds one page of a [history.Query] with Backward set.
type backwardScan struct {
	*scan
	cursor  history.Position // the end of the next line; zero after the last one
	floor   place            // where the scan ends
	opening place            // the mark at which the current interval begins
	maxScan int64
	summary *summary // nil unless the query asks for one
}

func (s *scan) runBackward() error {
	s.query.From = 0
	if err := s.begin(); err != nil {
		return err
	}
	s.page.Backward = true
	if s.query.To == 0 {
		return nil
	}
	b := backwardScan{scan: s, cursor: s.query.Cursor, maxScan: pageScan, opening: place{Segment: math.MaxUint32}}
	if s.query.Summary != nil {
		b.summary = newSummary(s.query)
	}
	if b.cursor == (history.Position{}) {
		last := s.generations[len(s.generations)-1].last
		b.cursor = b.original(last.place)
		b.maxScan = firstPageScan
		s.interval = last.Until(last.Stamp)
	} else {
		s.generations = s.archive.snapshot()
	}
	err := b.run()
	if !s.query.Baseline && s.page.Scanned > 0 {
		b.cursor = b.original(place{b.cursor.Segment, b.cursor.Offset})
	}
	s.page.Next = b.cursor
	s.page.Reached = s.interval
	if s.page.Scanned > 0 || s.query.Cursor == (history.Position{}) {
		return nil // deliver the lines up to a failure, which the next page then reports
	}
	return err
}

// snapshot returns a copy of all generations.
func (a *Archive) snapshot() []generation {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.generations)
}

// original returns the position of p in the file to which it was appended. It names the generation of that time,
// because older ones are trimmed sooner, and newer ones may lack a part of the baseline.
func (b *backwardScan) original(p place) history.Position {
	all := b.generations
	after := sort.Search(len(all), func(i int) bool { return !all[i].first.before(p) })
	return history.Position{Merge: all[max(after-1, 0)].number, Segment: p.Segment, Offset: p.Offset}
}

func (b *backwardScan) run() (err error) {
	if len(b.generations) == 0 {
		return errTrimmed
	}
	if !b.query.Baseline {
		b.floor = b.generations[0].first.place
	}
	for err == nil && b.cursor != (history.Position{}) {
		if err := b.readSegment(); err != nil {
			return err
		}
		switch {
		case b.query.Baseline:
			b.cursor, err = b.archive.previousSegment(b.cursor)
		case b.cursor.Segment > b.floor.Segment:
			b.cursor = b.original(place{b.cursor.Segment - 1, endOfSegment})
		default:
			b.interval = history.Interval{Latest: b.generations[0].first.Time}
			return nil
		}
	}
	return err
}

// previousSegment returns the end of the segment that preceded p's in its generation, or zero if there was none.
func (a *Archive) previousSegment(p history.Position) (history.Position, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := a.from(p.Merge)
	if all == nil {
		return p, errTrimmed
	}
	var previous history.Position
	consider := func(n uint32) {
		if previous.Segment < n && n < p.Segment {
			previous = history.Position{Merge: p.Merge, Segment: n, Offset: endOfSegment}
		}
	}
	for _, g := range all {
		for n := range g.retired {
			consider(n)
		}
	}
	for _, s := range a.o.Segments() {
		consider(s.Number)
	}
	return previous, nil
}

// readSegment moves the cursor to the start of its segment, or to the floor.
func (b *backwardScan) readSegment() error {
	f, name, size, err := b.archive.openSegment(b.cursor)
	if err != nil {
		return err
	}
	defer f.Close()
	start := int64(0)
	if b.cursor.Segment == b.floor.Segment {
		start = b.floor.Offset
	}
	if b.cursor.Offset != endOfSegment && b.cursor.Offset > size {
		return errDamaged(name, segment.ErrNoEnd)
	}
	var line segment.Line
	err = scanLinesBackward(f, start, min(b.cursor.Offset, size), func(off int64, raw []byte) error {
		if err := segment.Parse(raw, &line); err != nil {
			return errDamaged(name, fmt.Errorf("the line at %d: %w", off, err))
		}
		sealed := line.Kind == segment.KindSeal && line.Sealed == off
		if b.cursor.Offset == endOfSegment && !sealed {
			return errDamaged(name, segment.ErrNoEnd)
		}
		if err := b.visit(&line, off); err != nil {
			return err
		}
		return b.advance(off, len(raw)+1)
	})
	endsAtFloor := start > 0 && start == size
	if err == nil && b.cursor.Offset == endOfSegment && !endsAtFloor {
		return errDamaged(name, segment.ErrNoEnd)
	}
	return err
}

// advance moves the cursor over a line, and returns errPageFull if the page has taken enough work.
func (b *backwardScan) advance(off int64, size int) error {
	newBlock := off/backwardBlock != b.cursor.Offset/backwardBlock
	b.cursor.Offset = off
	b.page.Scanned += int64(size)
	overdue := newBlock && time.Now().After(b.deadline)
	if overdue || b.page.Scanned >= b.maxScan {
		return errPageFull
	}
	return nil
}

// visit adds the line at an offset of the current segment to the page, if the query selects it.
func (b *backwardScan) visit(line *segment.Line, off int64) error {
	if p := (place{b.cursor.Segment, off}); !b.query.Baseline && p.before(b.opening) {
		before, found, err := b.search(b.generations, func(m mark) bool { return p.before(m.place) })
		if err != nil {
			return err
		}
		b.opening = before.place
		b.interval = before.Until(found.Stamp)
	}
	if line.Kind > segment.KindDrop || !b.selects(&line.Record) {
		return nil
	}
	if b.summary != nil {
		return b.summary.add(b.scan, line)
	}
	at := b.cursor
	at.Offset = off
	return b.add(line, at)
}

// scanLinesBackward calls each with the lines of f between two offsets, the last one first and without its newline. It
// ignores any bytes after the last newline. raw is valid only during the call.
func scanLinesBackward(f io.ReaderAt, start, end int64, each func(off int64, raw []byte) error) error {
	buffer := make([]byte, backwardBlock)
	for end > start {
		base := max(start, end-int64(len(buffer)))
		block := buffer[:end-base]
		if n, err := f.ReadAt(block, base); n < len(block) {
			return fmt.Errorf("read %d bytes of history at %d: %w", len(block), base, err)
		}
		newline := bytes.LastIndexByte(block, '\n')
		for newline >= 0 {
			previous := bytes.LastIndexByte(block[:newline], '\n')
			if previous < 0 && base > start {
				break // the line may begin in the preceding block
			}
			if err := each(base+int64(previous+1), block[previous+1:newline:newline]); err != nil {
				return err
			}
			newline = previous
		}
		if newline+1 == len(block) {
			buffer = make([]byte, 2*len(buffer))
		}
		end = base + int64(newline+1)
	}
	return nil
}
