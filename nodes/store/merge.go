package store

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/util/chans"
	"dht/nodes/store/segment"
)

// This file compacts the journal. New lines go to the active segment, and all earlier segments are sealed: they no
// longer change. A merge rewrites a run of adjacent sealed segments as one, without their obsolete lines. plan.go
// chooses the run, and mergewriter.go writes the output.
//
// The difficulty is deletes. A delete is either a tombstone or a "dropped" line, which removes a key without leaving a
// tombstone. A delete shadows the older records of its key: a start replays all segments, and without the delete such a
// record would return. So a delete is pinned, and must be copied, while a segment before the run may still hold such a
// record; see [firstShadowing]. Other nodes may hold older records too. So a tombstone must also stay while it is newer
// than [Journal.Horizon], the version up to which tombstones may be removed.

// merger decides when to merge, and puts the result in place. It runs in its own goroutine, beside reads and writes. On
// a full disk the committer may merge too; see full.go.
type merger struct {
	files   *files
	journal *Journal
	wake    chan struct{} // holds a token when there may be something to merge
	urgent  chan struct{} // holds a token when the disk is full
	stop    chan struct{}
	running sync.WaitGroup
	merges  atomic.Int64 // completed so far

	mu     sync.Mutex // held while a merge is planned and done
	nextID uint32     // the last segment ID that was assigned; see mergeIDs
	logged time.Time  // when a failure was last logged
}

// mergeEvery is the interval of the periodic check, which finds garbage from expired values.
const mergeEvery = time.Minute

// mergeIDs is where the IDs of merged segments begin. The committer counts those of new segments from 1, so the two
// need no common counter.
const mergeIDs = 1 << 31

func newMerger(f *files) *merger {
	return &merger{
		files:   f,
		journal: f.journal,
		wake:    make(chan struct{}, 1),
		urgent:  make(chan struct{}, 1),
		stop:    make(chan struct{}),
		nextID:  mergeIDs,
	}
}

// signal makes the merger check for work.
func (m *merger) signal() { chans.Signal(m.wake) }

// stopAndWait stops the merger and waits for it.
func (m *merger) stopAndWait() {
	close(m.stop)
	m.running.Wait()
}

// run merges whenever it is signaled, and at each tick, until stop is closed.
func (m *merger) run() {
	tick := time.NewTicker(mergeEvery)
	defer tick.Stop()
	var lastErr error

	for {
		select {
		case <-m.stop:
			return
		case <-m.wake:
			if lastErr != nil { // after a failure, wait for the next tick
				continue
			}
		case <-m.urgent:
			m.reclaimAll()
			continue
		case <-tick.C:
			m.files.shrinkActive()
		}
		lastErr = m.mergeAll()
	}
}

// shrinkActive lowers the size limit of the active segment once most of the data is gone, so that the segment is sealed
// sooner. Only sealed segments are merged, so an idle journal would otherwise keep the garbage of the active one
// forever.
func (f *files) shrinkActive() {
	old := f.limit.Load()
	limit := rotateAt(f.journal.Usage().Live, f.journal.options.Sealed)
	if limit <= old/2 && f.limit.CompareAndSwap(old, limit) {
		f.journal.Apply(nil, func(error) {}) // makes the writer check the limit
	}
}

// mergeAll runs all worthwhile merges, until one fails. The failure has been reported already.
func (m *merger) mergeAll() error {
	// Expired values count as garbage only once the index has noticed them.
	m.journal.expire()
	for {
		m.fitHistory()
		if merged, err := m.mergeNext(); !merged {
			return err
		}
	}
}

// fitHistory makes space in history, the archive of replaced segments, for the inputs of the next merge. That merge
// waits until fitHistory returns, so that merges cannot add to history faster than space is made.
func (m *merger) fitHistory() {
	m.mu.Lock()
	run := m.files.planMerge().run
	m.mu.Unlock()

	incoming := int64(0)
	for _, s := range run {
		incoming += s.Space
	}
	m.journal.archive.Fit(incoming, m.stop)
}

// mergeNext runs the most worthwhile merge, if any is due.
func (m *merger) mergeNext() (merged bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.files.mayMerge(); err != nil {
		return false, err
	}

	// The archive pauses merges while it could not preserve the history of their inputs.
	p := m.files.planMerge()
	if len(p.run) == 0 || m.journal.archive.Paused() {
		return false, nil
	}

	err = m.merge(p)
	return m.succeeded(err), err
}

// succeeded counts a completed merge, or reports its error. It returns whether err is nil.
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

// mergePlan says what one merge is to do.
type mergePlan struct {
	run []*segment.Segment // the inputs; empty if no merge is due

	// shadowsFrom is the lowest segment number whose deletes may shadow a record before the run. Those deletes are
	// kept, so 0 keeps all.
	shadowsFrom uint32

	keepHistory bool // history gets the inputs; otherwise it is given up
}

// planMerge returns the next merge that is worthwhile.
func (f *files) planMerge() mergePlan {
	j := f.journal
	j.mu.RLock()
	defer j.mu.RUnlock()

	sealed, live := f.candidates()
	largest := j.options.Sealed
	from, to := plan(sealed, live, sizeBudget(j.index.Stats().Bytes, live, largest), rotateAt(live, largest))
	run := slices.Clone(f.segments[from:to])
	return mergePlan{run: run, shadowsFrom: firstShadowing(sealed[:from]), keepHistory: true}
}

// merge replaces the segments of p by one. If an input turns out to be damaged, merge marks it as bad, leaves all of
// them as they are, and returns nil.
func (m *merger) merge(p mergePlan) error {
	j := m.journal
	run := p.run

	// On a full disk, the output is written into the spare space that the journal has reserved. Reserve that space
	// again once the inputs are gone.
	spareBefore := m.files.spare.size.Load()
	defer func() { _ = m.files.spare.fill(min(spareBefore, m.files.sealedSpareSize())) }()

	// Copy the lines that are still needed to a temporary file.
	w, err := m.create(run)
	if err != nil {
		return fmt.Errorf("merge: %w", err)
	}
	for _, s := range run {
		// w may leave out the tombstones up to the version w.forget. If the deletes of s may shadow a record before the
		// run, w.forget stays zero, so that all are kept.
		w.mayShadow = s.Through >= p.shadowsFrom
		w.forget = events.Version{}
		if !w.mayShadow {
			w.forget = j.Horizon()
		}
		if err := w.copyLive(s); err != nil {
			return errors.Join(fmt.Errorf("merge %s: %w", segment.Name(s.Number), err), w.abandon())
		}
		if s.Bad {
			m.reportDamaged(s)
			return w.abandon()
		}
	}

	// History must take the inputs before the output overwrites the first of them.
	var forHistory []*segment.Segment
	if p.keepHistory {
		forHistory = run
	}
	if err = w.finish(); err == nil {
		err = j.archive.Retire(forHistory, func() error { return w.install(run) })
	}
	if err != nil {
		return errors.Join(fmt.Errorf("merge into %s: %w", segment.Name(run[0].Number), err), w.abandon())
	}

	// The inputs may be closed only when the index no longer points to them.
	m.files.moveEntries(run, w)
	j.options.Notify(mergeEvent(run, w.segment))
	return m.removeMerged(run)
}

func (m *merger) reportDamaged(s *segment.Segment) {
	m.journal.damagedSinceOpen.Store(true)

	o := &m.journal.options
	name := segment.Name(s.Number)
	o.Log.Error("a segment is damaged; it is left as it is", "segment", name)
	o.Notify(events.Event{Type: events.EventCorrupt, Detail: name + " is damaged; it is left as it is"})
}

// mergeEvent describes a completed merge.
func mergeEvent(run []*segment.Segment, into *segment.Segment) events.Event {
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
		// If the directory was replaced, the name may be that of another process's file.
		if i > 0 && m.files.dataDir.checkPath() == nil {
			err = errors.Join(err, m.files.dataDir.fs.Remove(m.files.dataDir.path(segment.Name(s.Number))))
		}
	}
	if err != nil {
		return fmt.Errorf("remove merged segments: %w", err)
	}
	return nil
}

// moveEntries points the index entries of run to the merged segment, except for those that have changed meanwhile.
// Until it has finished, entries point to both the inputs and the output, so byID must have all of them.
// w.moves is cut into short pieces, so that readers wait for the lock only briefly.
func (f *files) moveEntries(run []*segment.Segment, w *mergeWriter) {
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

// insert replaces run by s in the list of segments. The inputs stay readable until [files.moveEntries].
func (f *files) insert(run []*segment.Segment, s *segment.Segment) {
	f.journal.mu.Lock()
	defer f.journal.mu.Unlock()
	f.byID[s.ID] = s

	first := slices.Index(f.segments, run[0])
	f.segments = slices.Concat(f.segments[:first], []*segment.Segment{s}, f.segments[first+len(run):])
	f.measureSealed()
}

// newestAndActive returns the newest version and the active segment's number, for a merged segment's header.
func (f *files) newestAndActive() (events.Version, uint32) {
	f.journal.mu.RLock()
	defer f.journal.mu.RUnlock()
	return f.journal.newest, f.segments[len(f.segments)-1].Number
}
