package archive

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"time"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/store/segment"
)

const (
	pageTime     = 250 * time.Millisecond
	lineOverhead = 128 // what a line counts besides its key and value
)

var (
	errTrimmed  = fmt.Errorf("%w: the history was trimmed while it was being read: try again", events.ErrRefused)
	errPageFull = errors.New("the page is full")
)

// scan builds one page.
type scan struct {
	archive  *Archive
	query    history.Query
	keys     map[string]bool
	page     history.Page
	space    int // left in the page
	deadline time.Time

	generations []generation // from that of start on
	start, end  mark
	marks       []mark           // of one generation
	loaded      uint64           // its number
	covered     place            // the lines from the latest selected one up to here
	interval    history.Interval // have this interval
}

// Query returns one page of about maxBytes at most. Queries run one at a time.
func (a *Archive) Query(q history.Query, maxBytes int) (_ history.Page, err error) {
	a.scanMu.Lock()
	defer a.scanMu.Unlock()
	s := scan{archive: a, query: q, space: maxBytes, deadline: time.Now().Add(pageTime), keys: map[string]bool{}}
	for _, key := range q.Keys {
		s.keys[string(key)] = true
	}
	if len(q.Fetch) > 0 {
		err = s.fetch()
	} else if q.Backward {
		err = s.runBackward()
	} else if err = s.begin(); err == nil {
		err = s.run()
	}
	switch {
	case err == nil, errors.Is(err, errPageFull):
		return s.page, nil
	case errors.Is(err, os.ErrNotExist):
		a.mu.Lock()
		defer a.mu.Unlock()
		if len(s.generations) > 0 && a.from(s.generations[0].number) != nil { // another program has removed files
			a.load()
		}
		err = errTrimmed
	}
	return history.Page{}, err
}

// from returns the generations from the given number on, or nil if that one does not exist.
func (a *Archive) from(number uint64) []generation {
	if a.closed || len(a.generations) == 0 || number < a.generations[0].number || number > a.number {
		return nil
	}
	return a.generations[number-a.generations[0].number:]
}

// begin takes a snapshot of the generations, and fills in the fields of a first page.
func (s *scan) begin() error {
	a := s.archive
	a.mu.Lock()
	defer a.mu.Unlock()
	if s.query.Cursor != (history.Position{}) {
		s.generations = slices.Clone(a.from(s.query.Cursor.Merge))
		if s.generations == nil {
			return errTrimmed
		}
		return nil
	}
	if err := a.mark(); err != nil {
		return err
	}
	now, err := a.o.Now()
	if behind := time.UnixMilli(a.last().Time).Sub(now); err == nil && behind > history.Precision {
		return fmt.Errorf("%w: the clock is %v behind the history: correct the clock, wait, or delete %s",
			events.ErrRefused, behind.Round(time.Second), a.path(""))
	}
	all := a.generations
	s.page = history.Page{Now: max(now.UnixMilli(), a.last().Time), Since: all[0].since(), Maps: slices.Clone(a.layouts)}
	a.earliest = s.page.Now + 1
	after := sort.Search(len(all), func(i int) bool { return all[i].first.Time > s.query.From })
	s.generations = slices.Clone(all[max(after-1, 0):])
	return err
}

// search returns the first mark for which past is true, and the mark before it. Where one of them does not exist, it
// returns the other twice.
func (s *scan) search(all []generation, past func(mark) bool) (before, found mark, err error) {
	i := sort.Search(len(all), func(i int) bool { return past(all[i].last) })
	switch {
	case i == len(all):
		return all[i-1].last, all[i-1].last, nil
	case i == 0 && past(all[0].first):
		return all[0].first, all[0].first, nil
	case past(all[i].first):
		return all[i-1].last, all[i].first, nil
	case s.loaded != all[i].number:
		lines, err := s.archive.readMarks(all[i].number)
		s.marks = make([]mark, len(lines))
		s.loaded = all[i].number
		for j := 0; err == nil && j < len(lines); j++ {
			err = json.Unmarshal(lines[j], &s.marks[j])
		}
		if err != nil {
			return before, found, err
		}
	}
	j := sort.Search(len(s.marks), func(j int) bool { return past(s.marks[j]) })
	if j == 0 || j == len(s.marks) {
		return before, found, errDamaged(s.archive.path(marksName(s.loaded)), errors.New("marks are missing"))
	}
	return s.marks[j-1], s.marks[j], nil
}

// markAfter returns the mark from which all are after t on every clock, or else the last one.
func (s *scan) markAfter(t int64) (mark, error) {
	i := len(s.generations) - 1
	for i > 0 && s.generations[i].first.Earliest() > t {
		i--
	}
	_, found, err := s.search(s.generations[i:], func(m mark) bool { return m.Earliest() > t })
	return found, err
}

func errDamaged(name string, why error) error {
	return fmt.Errorf("%w: the history in %s is damaged: %v", events.ErrCorrupt, name, why)
}

func (s *scan) run() (err error) {
	q := &s.query
	if q.To == 0 {
		s.page.Maps = layoutsFrom(s.page.Maps, s.page.Now)
		return nil
	}
	s.start, _, err = s.search(s.generations[:1], func(m mark) bool { return m.Time > q.From })
	if err != nil {
		return err
	}
	s.end, err = s.markAfter(max(q.From, q.To))
	if err != nil {
		return err
	}
	s.covered = s.start.place
	s.interval = history.Interval{Latest: s.start.Time}
	s.page.Maps = layoutsFrom(s.page.Maps, s.start.Time)
	if len(s.page.Maps) > 0 {
		s.page.Maps[0].Interval = s.interval
	}
	for at := (place{max(q.Cursor.Segment, 1), q.Cursor.Offset}); err == nil && at.before(s.end.place); {
		at, err = s.readSegment(at)
	}
	return err
}

// openSegment opens the file that holds p. The lock keeps a merge from replacing it in between.
func (a *Archive) openSegment(p history.Position) (f segment.File, name string, size int64, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := a.from(p.Merge)
	if all == nil || p.Offset < 0 {
		return nil, "", 0, errTrimmed
	}
	name = filepath.Join(a.o.Dir, segment.Name(p.Segment))
	if i := slices.IndexFunc(all, func(g generation) bool { return g.retired[p.Segment] > 0 }); i >= 0 {
		name = a.path(retiredName(all[i].number, p.Segment))
	}
	f, size, err = a.open(name)
	return f, name, size, err
}

// readSegment adds the selected lines of a segment to the page, and returns where to continue.
func (s *scan) readSegment(from place) (next place, err error) {
	at := history.Position{Merge: s.generations[0].number, Segment: from.Segment, Offset: from.Offset}
	f, name, size, err := s.archive.openSegment(at)
	if err != nil {
		return next, err
	}
	defer f.Close()
	if from.Segment == s.end.Segment {
		size = s.end.Offset
		next = s.end.place
	}
	var l segment.Line
	err = segment.ScanLines(f, min(from.Offset, size), size, func(off int64, raw []byte, _ bool) error {
		const checkEvery = 64 << 10 // bytes between readings of the clock
		check := off/checkEvery != at.Offset/checkEvery
		at.Offset = off
		if check && time.Now().After(s.deadline) {
			return errPageFull
		}
		switch err := segment.Parse(raw, &l); {
		case err != nil:
			return errDamaged(name, fmt.Errorf("the line at %d: %w", off, err))
		case l.Kind == segment.KindSeal && l.Sealed == off:
			next = place{Segment: l.Header.Through + 1}
			return segment.ErrStop
		case l.Kind > segment.KindDrop || !s.selects(&l.Record):
			return nil
		}
		if p := (place{at.Segment, off}); !p.before(s.covered) {
			before, found, err := s.search(s.generations, func(m mark) bool { return p.before(m.place) })
			if err != nil {
				return err
			}
			s.covered = found.place
			s.interval = before.Until(found.Stamp)
		}
		return s.add(&l, at)
	})
	if errors.Is(err, errPageFull) {
		s.page.Next = at
	} else if err == nil && !from.before(next) {
		err = errDamaged(name, segment.ErrNoEnd)
	}
	return next, err
}

func (s *scan) selects(r *events.Record) bool {
	if s.query.Intents && r.IsIntent() {
		return true
	}
	if len(s.keys) > 0 {
		return s.keys[string(r.Key)]
	}
	return bytes.HasPrefix(r.Key, s.query.Prefix)
}

// add copies a line to the page, if it fits or is the first.
func (s *scan) add(l *segment.Line, at history.Position) error {
	r := l.Record
	if l.Kind == segment.KindDrop {
		r = events.Record{Key: r.Key}
	}
	if len(r.Value) > history.MaxInline && !r.IsIntent() && len(s.query.Fetch) == 0 {
		r.Value = nil
	}
	s.space -= lineOverhead + len(r.Key) + len(r.Value)
	if s.space < 0 && len(s.page.Lines) > 0 {
		return errPageFull
	}
	r.Key = bytes.Clone(r.Key)
	r.Value = bytes.Clone(r.Value)
	s.page.Lines = append(s.page.Lines,
		history.Line{Record: r, Interval: s.interval, Size: len(l.Record.Value), Position: at})
	return nil
}

// fetch reads the requested lines, without their intervals.
func (s *scan) fetch() error {
	in := bufio.NewReader(nil)
	for _, at := range s.query.Fetch {
		f, name, size, err := s.archive.openSegment(at)
		if err != nil {
			return err
		}
		in.Reset(io.NewSectionReader(f, at.Offset, max(size-at.Offset, 0)))
		raw, err := in.ReadBytes('\n')
		var l segment.Line
		if err = errors.Join(err, f.Close()); err == nil {
			err = segment.Parse(raw[:len(raw)-1], &l)
		}
		if err != nil {
			return errDamaged(name, fmt.Errorf("the line at %d: %w", at.Offset, err))
		}
		if err := s.add(&l, at); err != nil || time.Now().After(s.deadline) {
			return err
		}
	}
	return nil
}
