package store

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes/store/index"
	"dht/nodes/store/segment"
)

// merger compacts sealed segments by rewriting them without obsolete records. It runs in its own goroutine, beside
// reads and writes. On a full disk the committer may merge too.
type merger struct {
	files   *files
	journal *Journal
	wake    chan struct{} // holds a token when there may be something to merge
	urgent  chan struct{} // holds a token when the disk is full
	stop    chan struct{}
	running sync.WaitGroup
	merges  atomic.Int64 // completed so far

	mu     sync.Mutex // held while a merge is planned and done
	nextID uint32
	logged time.Time // when a failure was last logged
}

// mergeEvery is the interval of the periodic check, which finds garbage from expired values.
const mergeEvery = time.Minute

// mergeIDs separates the ids of merged segments from those of new ones.
const mergeIDs = 1 << 31

func newMerger(f *files) *merger {
	return &merger{files: f, journal: f.journal, wake: make(chan struct{}, 1), urgent: make(chan struct{}, 1),
		stop: make(chan struct{}), nextID: mergeIDs}
}

// signal makes the merger check for work.
func (m *merger) signal() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// end stops the merger and waits for it.
func (m *merger) end() {
	close(m.stop)
	m.running.Wait()
}

func (m *merger) run() {
	tick := time.NewTicker(mergeEvery)
	defer tick.Stop()
	ok := true
	for {
		select {
		case <-m.stop:
			return
		case <-m.wake:
			if !ok { // after a failure, wait for the next tick
				continue
			}
		case <-m.urgent:
			m.reclaimAll()
			continue
		case <-tick.C:
			m.files.shrinkActive()
		}
		ok = m.mergeAll()
	}
}

// shrinkActive lowers the size limit of the active segment once most of the data is gone. Only sealed segments are
// merged, so an idle journal would otherwise keep the garbage of that segment forever.
func (f *files) shrinkActive() {
	old := f.limit.Load()
	limit := rotateAt(f.journal.Usage().Live, f.journal.options.Sealed)
	if limit <= old/2 && f.limit.CompareAndSwap(old, limit) {
		f.journal.Apply(nil, func(error) {}) // makes the writer check the limit
	}
}

// mergeAll runs all worthwhile merges, and reports whether they succeeded.
func (m *merger) mergeAll() (ok bool) {
	m.journal.expire()
	for {
		m.fitHistory()
		if merged, ok := m.mergeNext(); !merged {
			return ok
		}
	}
}

// fitHistory makes space in history for the next merge. Merges wait for it, so that they cannot outrun it.
func (m *merger) fitHistory() {
	m.mu.Lock()
	run, _ := m.files.worthMerging()
	m.mu.Unlock()

	incoming := int64(0)
	for _, s := range run {
		incoming += s.Space
	}
	m.journal.archive.Fit(incoming, m.stop)
}

func (m *merger) mergeNext() (merged, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.files.mayMerge() != nil {
		return false, false
	}
	run, shadowsFrom := m.files.worthMerging()
	if len(run) == 0 || m.journal.archive.Paused() {
		return false, true
	}
	ok = m.succeeded(m.merge(run, shadowsFrom, run))
	return ok, ok
}

// succeeded handles the result of a merge.
func (m *merger) succeeded(err error) bool {
	switch j := m.journal; {
	case err == nil:
		m.merges.Add(1)
	case errors.Is(err, segment.ErrNotDurable):
		j.fail(err)
	case j.Err() != nil: // already logged
	case !errors.Is(err, errMergeStopped) && time.Since(m.logged) >= mergeEvery/2:
		// No data is lost, and the merge is retried later.
		m.logged = time.Now()
		j.options.Log.Warn("segments could not be merged", "journal", j.name, "err", err)
	}
	return err == nil
}

// mayMerge returns an error if the journal has stopped. It first stops the journal if the directory or a sealed
// segment was replaced, so that a merge never overwrites another process's files.
func (f *files) mayMerge() error {
	err := f.dataDir.checkPath()
	for _, s := range f.sealed() {
		if err == nil {
			err = f.dataDir.holds(s)
		}
	}
	if err != nil {
		f.journal.stop(err)
	}
	return f.journal.Err()
}

// sealed returns all segments except the active one.
func (f *files) sealed() []*segment.Segment {
	f.journal.mu.RLock()
	defer f.journal.mu.RUnlock()
	return slices.Clone(f.segments[:len(f.segments)-1])
}

var errMergeStopped = errors.New("the journal is closing")

// worthMerging picks the next run of segments to merge. Tombstones in segments numbered below shadowsFrom shadow no
// record before the run.
func (f *files) worthMerging() (run []*segment.Segment, shadowsFrom uint32) {
	j := f.journal
	j.mu.RLock()
	defer j.mu.RUnlock()
	sealed, live := f.candidates()
	largest := j.options.Sealed
	from, to := plan(sealed, live, sizeBudget(j.index.Stats().Bytes, live, largest), rotateAt(live, largest))
	return slices.Clone(f.segments[from:to]), firstShadowing(sealed[:from])
}

// candidates describes the sealed segments for the planner, and returns the live bytes of all segments. The journal's
// mu must be held.
func (f *files) candidates() (sealed []candidate, live int64) {
	index := f.journal.index
	horizon := f.journal.Horizon()
	shadowsFrom := firstShadowing(nil)
	last := len(f.segments) - 1
	for _, s := range f.segments[:last] {
		u := index.UsageOf(s.ID)
		live += u.Live
		c := candidateOf(s, u, shadowsFrom, s.Newest.Compare(horizon) <= 0)
		c.excluded = s.Bad || s.Number <= f.hidden.segment
		shadowsFrom = min(shadowsFrom, c.at)
		sealed = append(sealed, c)
	}
	return sealed, live + index.UsageOf(f.segments[last].ID).Live
}

// candidateOf describes a segment for the planner. ripe means that its tombstones are old enough to remove.
func candidateOf(s *segment.Segment, u index.Usage, shadowsFrom uint32, ripe bool) candidate {
	c := candidate{size: s.End, keep: u.Live + frame, through: s.Through, at: s.At}
	hides := s.Through >= shadowsFrom
	if hides {
		c.keep += s.Dropped
		c.blocked += s.Dropped
	}
	if hides || !ripe {
		c.keep += u.Dead
	}
	if hides && ripe {
		c.blocked += u.Dead
	}
	c.keep = min(c.keep, c.size)
	return c
}

// frame is the maximum size of a merged segment's header and seal. They are not garbage, since a merge rewrites them.
const frame = 256

// merge replaces the segments of run by one. It may remove tombstones from segments numbered below shadowsFrom.
// retire is run, or nil to give up history.
func (m *merger) merge(run []*segment.Segment, shadowsFrom uint32, retire []*segment.Segment) error {
	j := m.journal
	before := m.files.spare.size.Load()
	defer func() { // take back what the merge has borrowed
		_ = m.files.spare.fill(min(before, spareFor(m.files.largest.Load())))
	}()
	w, err := m.create(run)
	if err != nil {
		return fmt.Errorf("merge: %w", err)
	}
	for _, s := range run {
		w.hides = s.Through >= shadowsFrom
		w.forget = events.Version{}
		if !w.hides {
			w.forget = j.Horizon()
		}
		if err := w.copyLive(s); err != nil {
			return errors.Join(fmt.Errorf("merge %s: %w", segment.Name(s.Number), err), w.abandon())
		}
		if s.Bad {
			j.options.Log.Error("a segment is damaged; it is left as it is", "segment", segment.Name(s.Number))
			j.options.Notify(events.Event{Type: events.EventCorrupt,
				Detail: segment.Name(s.Number) + " is damaged; it is left as it is"})
			return w.abandon()
		}
	}
	if err = w.finish(); err == nil {
		err = j.archive.Retire(retire, func() error { return w.install(run) })
	}
	if err != nil {
		return errors.Join(fmt.Errorf("merge into %s: %w", segment.Name(run[0].Number), err), w.abandon())
	}
	m.files.replace(run, w)
	j.options.Notify(merged(run, w.segment))
	return m.removeMerged(run)
}

func merged(run []*segment.Segment, into *segment.Segment) events.Event {
	before := int64(0)
	names := segment.Name(run[0].Number)
	for _, s := range run {
		before += s.Space
	}
	if len(run) > 1 {
		names += " to " + segment.Name(run[len(run)-1].Number)
	}
	return events.Event{Type: events.EventMerge, Bytes: before - into.Space,
		Detail: fmt.Sprintf("%s: of %d bytes %d are left", names, before, into.Space)}
}

// removeMerged removes the inputs of a merge. The output has already replaced the first.
func (m *merger) removeMerged(run []*segment.Segment) (err error) {
	for i, s := range run {
		err = errors.Join(err, s.File.Close())
		if i > 0 && m.files.dataDir.checkPath() == nil {
			err = errors.Join(err, m.files.dataDir.fs.Remove(m.files.dataDir.path(segment.Name(s.Number))))
		}
	}
	if err != nil {
		return fmt.Errorf("remove merged segments: %w", err)
	}
	return nil
}

// moveStep bounds how long readers wait while entries move.
const moveStep = 1024

// replace moves the index entries of run to the merged segment. Entries that
// changed meanwhile stay as they are.
func (f *files) replace(run []*segment.Segment, w *mergeWriter) {
	j := f.journal
	for _, moves := range w.moves {
		j.mu.Lock()
		j.index.MoveAll(moves)
		j.mu.Unlock()
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, s := range run {
		delete(f.byID, s.ID)
		j.index.ForgetUsage(s.ID)
	}
}

// insert replaces run by s in the list of segments.
func (f *files) insert(run []*segment.Segment, s *segment.Segment) {
	f.journal.mu.Lock()
	defer f.journal.mu.Unlock()
	f.byID[s.ID] = s
	kept := make([]*segment.Segment, 0, len(f.segments))
	for _, old := range f.segments {
		switch {
		case old == run[0]:
			kept = append(kept, s)
		case old.Number < run[0].Number || old.Number > s.Through:
			kept = append(kept, old)
		}
	}
	f.segments = kept
	f.measureSealed()
}

// newestAndActive returns the newest version and the active segment's number, for a merged segment's header.
func (f *files) newestAndActive() (events.Version, uint32) {
	f.journal.mu.RLock()
	defer f.journal.mu.RUnlock()
	return f.journal.newest, f.segments[len(f.segments)-1].Number
}
