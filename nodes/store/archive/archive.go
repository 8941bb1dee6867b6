// Package archive keeps the history of a journal: the segments that merges have replaced, and marks that record where
// the journal ended at which time.
//
// The journal consists of files called segments. A merge replaces some of them by one that has only the lines still
// needed. The archive then keeps the inputs of the merge, which are called retired.
//
// History is a chain of consecutively numbered generations, each of which lasts at most until the next merge.
// Generation G is the file G.marks and, if a merge ended it, the retired segments as G-SEGMENT.jsonl. A mark of
// generation g names a segment by its number. That segment is the retired file with this number in the first generation
// from g on that has one. If none has, it is the journal's current file. So a generation depends only on later ones,
// and the oldest can always be removed.
//
// When history grows too large, a fold replaces the oldest generations by a thin file, FIRST-LAST.thin, which lacks
// their most often written keys. That file acts as generation FIRST. A scan that begins at that generation, or at an
// earlier one, lacks those keys too.
//
// A failure shortens history. It never fails a write or a merge.
//
// Read archive.go and generation.go first, then marks.go for how history is written, and scan.go for how it is read.
package archive

import (
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/store/segment"
)

// DirName is the name of the archive in a data directory.
const DirName = "history"

// Options connect an archive to its journal. All are required.
type Options struct {
	Dir      string // the data directory
	FS       FS
	Log      *slog.Logger
	SyncDir  func(dir string) error
	Owned    func() error              // fails if Dir no longer names the journal's directory
	Segments func() []*segment.Segment // the current ones, oldest first
	Now      func() (time.Time, error) // the expiry clock, or why no mark may be written now
	Ahead    func() time.Duration      // see [events.Calendar.Ahead]
	Free     func() (bytes int64, known bool)
	Overfull func() // requests a call of [Archive.Fit]; it must not block
}

// Archive is the history of one journal. It is safe for concurrent use. Its unexported methods need mu, unless they
// lock it themselves or only access files.
type Archive struct {
	o      Options
	marker marker
	clock  clockLog
	status atomic.Pointer[events.HistoryStatus]

	foldMu    sync.Mutex   // held by Fit; lock it first
	shrinking atomic.Int32 // the calls of Shrink, which stop a fold
	scanMu    sync.Mutex   // held for a page of a query; lock it before mu

	mu          sync.Mutex // guards what follows, and is held while a merge replaces segments
	age         time.Duration
	maxBytes    int64
	generations []generation     // oldest first
	layouts     []history.Layout // oldest first
	file        segment.File     // the marks of the last generation, or nil if that is complete
	number      uint64           // of the latest generation, even if it was removed
	minNextTime int64            // lower bound on the time of the next mark
	closed      bool

	truncatingLimit int64 // the size limit that last removed a generation before it had expired, or 0
}

// New returns an archive that records nothing until [Archive.Keep] is called. The caller must close it.
func New(o Options) *Archive {
	a := &Archive{o: o, marker: marker{wake: make(chan struct{}, 1), stop: make(chan struct{})}}
	a.status.Store(&events.HistoryStatus{})
	return a
}

// Keep sets the limits of history. An age of 0 removes it.
func (a *Archive) Keep(age time.Duration, maxBytes int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return
	}

	wasOff := a.age == 0
	a.age = age
	a.maxBytes = maxBytes
	if age == 0 {
		a.warn(a.clear())
	} else if wasOff {
		// A killed process may have left a file with the authors of its last writes, which load removes.
		authors := a.readUnmarked()
		a.load()
		a.marker.start(authors, a.run)
	}

	// A mark also trims history to the new limits. If it fails, the goroutine in run retries it.
	_ = a.mark()
}

// Status returns the limits, the size and the reach of history. It does not block.
func (a *Archive) Status() events.HistoryStatus { return *a.status.Load() }

// Shrink removes the older part of history for the sake of a full disk. It returns false if nothing was left.
func (a *Archive) Shrink() bool {
	a.shrinking.Add(1)
	defer a.shrinking.Add(-1)

	// A file that a fold or a scan has open would keep its space.
	a.foldMu.Lock()
	defer a.foldMu.Unlock()
	a.scanMu.Lock()
	defer a.scanMu.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.generations) > 1 {
		a.o.Log.Warn("the disk is full: removing the oldest history", "journal", a.o.Dir)
		a.trimTo(min(a.Status().Bytes/2, a.limit()))
	} else if names, _ := a.o.FS.Names(a.path("")); len(names) == 0 || a.clear() != nil {
		return false
	}
	_ = a.o.SyncDir(a.o.Dir) // some file systems reuse the blocks only after a sync
	return true
}

// Clear removes all history. If history is on, it begins anew.
func (a *Archive) Clear() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.clear()
}

// Paused reports whether merges should wait. They wait while no mark can be written, because a merge would then destroy
// the history. But only merges free disk space, so they stop waiting once the journal has grown by maxUnmarked segments
// since the last mark.
func (a *Archive) Paused() bool {
	const maxUnmarked = 16 // segments
	a.mu.Lock()
	defer a.mu.Unlock()

	journal, err := a.writeOpeningMark()
	return err != nil && len(a.generations) > 0 && journal.end.Segment < a.last().Segment+maxUnmarked
}

// Retire keeps the inputs of a merge, and then returns the result of replace, which must put the output in their
// place, both on disk and in [Options.Segments]. Without inputs, history begins anew. Calls must not overlap.
func (a *Archive) Retire(inputs []*segment.Segment, replace func() error) error {
	// Since is 0 while there is no history that the inputs could continue.
	keep := len(inputs) > 0 && a.Status().Since != 0
	var err error
	for i := 0; keep && err == nil && i < len(inputs); i++ {
		// stage puts the input into the archive's directory, under a temporary name.
		err = a.stage(inputs[i]) // without the lock, because a copy would delay marks
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if keep && err == nil {
		err = a.retire(inputs)
	}
	beginsAnew := !keep && a.age > 0
	if err != nil || beginsAnew {
		a.warn(errors.Join(err, a.clear()))
	}

	if err := replace(); err != nil {
		return err
	}
	if a.mark() != nil {
		a.marker.signal()
	}
	return nil
}

// retire ends the last generation with the staged inputs.
func (a *Archive) retire(inputs []*segment.Segment) error {
	if err := a.mark(); err != nil {
		return err
	}
	g := &a.generations[len(a.generations)-1]
	g.retired = map[uint32]int64{}
	g.digests = map[uint32]*digest{}
	for _, s := range inputs {
		if err := a.o.FS.Rename(a.path(stagedName(s.Number)), a.path(retiredName(g.number, s.Number))); err != nil {
			return err
		}
		g.retired[s.Number] = s.Space
	}
	return a.endGeneration()
}

// Close marks the end of the journal, whose segments must still be open.
func (a *Archive) Close() {
	a.mu.Lock()
	if !a.closed {
		_ = a.mark() // or else the next start does
		a.warn(a.endGeneration())
		a.marker.mu.Lock()
		a.removeUnmarked()
		a.marker.mu.Unlock()
		a.closed = true
		close(a.marker.stop)
	}
	a.mu.Unlock()
	a.marker.running.Wait()
}

func (a *Archive) warn(err error) {
	if err != nil {
		a.o.Log.Warn("cannot update the history", "journal", a.o.Dir, "err", err)
	}
}
