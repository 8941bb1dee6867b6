package store

import (
	"context"
	"slices"
	"sync"
	"time"
)

// SyncTime returns the longest of the last few completed syncs, each with the write before it. It never blocks on the
// disk.
func (j *Journal) SyncTime() time.Duration { return j.timer.syncTime() }

// DiskWait returns how long the journal's unfinished disk operation has been running, or 0 if there is none. Merges
// do not count, because writes do not wait for them. It never blocks on the disk.
func (j *Journal) DiskWait() time.Duration { return j.timer.watch.elapsed() }

// diskTimer measures the operations that change a log. They may nest, but do not otherwise overlap.
//
// Pauses of the process do not count. Timeouts throughout the cluster are a multiple of the sync time, so a short pause
// during a sync would otherwise make writes wait for up to a minute.
type diskTimer struct {
	watch stopwatch

	mu     sync.Mutex       // guards what follows; never held during an operation
	recent [8]time.Duration // a ring of sync times
	next   int              // the oldest entry of recent
}

// measure runs an operation, and records its duration divided by syncs, the number of syncs that it takes. syncs is 0
// if that number varies. Such an operation counts only for [Journal.DiskWait].
func (t *diskTimer) measure(syncs int, operation func() error) error {
	started := t.watch.start()
	err := operation()
	took := t.watch.stop() - started

	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil && syncs > 0 {
		t.recent[t.next] = took / time.Duration(syncs)
		t.next = (t.next + 1) % len(t.recent)
	}
	return err
}

func (t *diskTimer) syncTime() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Max(t.recent[:])
}

// timedLog is a [Log] whose changes are measured.
type timedLog struct {
	Log
	timer *diskTimer
}

func (l timedLog) Note(ctx context.Context, o Ownership) error {
	const syncs = 2 // the file and its directory
	return l.timer.measure(syncs, func() error { return l.Log.Note(ctx, o) })
}

func (l timedLog) Append(ctx context.Context, batch []Entry) error {
	return l.timer.measure(1, func() error { return l.Log.Append(ctx, batch) })
}

func (l timedLog) Begin(ctx context.Context) error {
	return l.timer.measure(0, func() error { return l.Log.Begin(ctx) })
}

func (l timedLog) Probe(ctx context.Context) error {
	return l.timer.measure(0, func() error { return l.Log.Probe(ctx) })
}

func (l timedLog) Rest() error { return l.timer.measure(0, l.Log.Rest) }
