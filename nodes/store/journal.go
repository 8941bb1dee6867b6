package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/util/times"
	"dht/nodes/store/archive"
	"dht/nodes/store/index"
	"dht/nodes/store/segment"
)

// Journal is a log-structured store: an append-only [Log], and an in-memory index of each key's current record. It is
// safe for concurrent use.
//
// Invariants:
//   - One goroutine evaluates and appends all changes, in queue order.
//   - A record is durable before it is visible to readers or acknowledged.
//   - Readers see all writes of a transaction or none.
//   - A key whose current record may be damaged reads as [events.ErrCorrupt], never as absent or as an older value.
//   - After a failed sync, nothing more is written.
type Journal struct {
	options     Options
	name        string // of the log, for messages
	log         Log
	timer       diskTimer
	archive     *archive.Archive          // nil without a data directory
	owner       atomic.Pointer[Ownership] // metadata; changed by one goroutine at a time
	queue       *queue
	writer      sync.WaitGroup
	ctx         context.Context // for the writer's calls to the log
	cancel      func()          // cancels ctx
	close       func() error
	failed      chan struct{}
	closeFailed func() // idempotent

	committer committer
	expirer   *expirer
	forgotten atomic.Pointer[events.Version] // see Forget
	past      *events.Past                   // the value of newest at recent times; see Horizon

	// notifyMu is held from an index update (a commit or an expiry) until its notifications are delivered, so that
	// those of each key are in order. Lock it before mu.
	notifyMu sync.Mutex

	// sortMu is held while new keys are sorted into the index, so that listings wait for them. Lock it before mu.
	sortMu sync.Mutex

	mu         sync.RWMutex // guards what follows
	index      *index.Index
	newest     events.Version
	corruption *corruption // nil: no damage was found
	err        error       // why the journal stopped writing
	full       error       // why writes are suspended until there is space
	wasFull    bool        // full has been set since Open
	closed     bool

	damagedSinceOpen atomic.Bool // a read or a merge has met damage
}

// corruption describes the effect of the damage that Open found. A damaged line may have been a newer record of any
// key, so only the records after the last damage can be trusted.
type corruption struct {
	why     error
	certain func(segment.Place) bool // reports whether a record can be trusted; called with mu held
	floor   events.Version           // upper bound on the lost versions
	places  []string                 // for messages
}

// fsckAdvice ends the errors about damage. A running node may have the last good copy of some keys in memory.
const fsckAdvice = "follow dht doctor before you stop the node for dht fsck"

// Name describes the journal's location: a directory path, or "stream" and a name.
func (j *Journal) Name() string { return j.name }

// Damage returns the damaged locations that Open found.
func (j *Journal) Damage() []string {
	if j.corruption == nil { // immutable after Open
		return nil
	}
	return slices.Clone(j.corruption.places)
}

// IsDamaged reports whether Open, or a read or a merge since then, has found damage.
func (j *Journal) IsDamaged() bool { return j.corruption != nil || j.damagedSinceOpen.Load() }

// Stats counts the live keys; those that have expired do not count.
func (j *Journal) Stats() events.StoreStats {
	j.expire()
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.index.Stats()
}

// expireStep is how many expired records are removed under one lock. It bounds how long readers wait for that lock.
const expireStep = 1000

// expire removes expired values from the index. It judges by [Options.Date], the expiry clock, which may differ from
// the machine's clock.
func (j *Journal) expire() {
	date := j.options.Date()
	if !j.due(date) {
		return
	}

	// Save how far values have expired, so that they cannot return after a restart with a slow clock.
	j.AdvanceExpiryWatermark(date, func(error) {}) // a read may not have done so yet
	for j.due(date) {
		j.notifyExpired(date)
	}
}

func (j *Journal) notifyExpired(now time.Time) {
	j.notifyMu.Lock()
	defer j.notifyMu.Unlock()
	for _, e := range j.expireSome(now) {
		j.options.Notify(e)
	}
}

func (j *Journal) expireSome(now time.Time) []events.Event {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed {
		return nil
	}
	return j.index.Expire(now, expireStep)
}

func (j *Journal) due(now time.Time) bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return !j.closed && j.index.Due(now)
}

// Newest returns the highest version ever recorded, or an upper bound if the log is damaged. A node that advances its
// clock past that version never reissues a version from before a restart.
func (j *Journal) Newest() events.Version {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.newest
}

// Apply queues changes, which are evaluated sequentially in call order.
//
// done is called once. It receives nil when all that the changes wrote or read is durable. After an error, none of them
// may be considered written: [events.ErrReadOnly] means that the disk is full, [events.ErrBusy] that a later attempt
// may succeed, [events.ErrStopped] that the disk failed or the journal is closed, and [events.ErrBadRequest] that a key
// has an invalid length. After [events.ErrUnknown] the changes may have been stored all the same.
//
// done runs on the writer goroutine, or on the caller's after Close. It must not block or call the journal.
func (j *Journal) Apply(changes []events.Change, done func(error)) {
	if !j.queue.push(newRequest(changes, done)) {
		done(events.ErrStopped)
	}
}

// Failed returns a channel that is closed when a sync fails, or a write fails other than for lack of space. Writes
// stop, and the process should exit, because only a restart can determine the state on disk.
//
// If another program moves, removes or changes the directory, writes stop too, but the channel stays open: the process
// may hold the last copy, and should keep serving reads.
func (j *Journal) Failed() <-chan struct{} { return j.failed }

// Err returns the error that permanently stopped writes, or nil.
func (j *Journal) Err() error {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.err
}

// Ready returns nil if the journal accepts writes. It also checks that the log has not been replaced.
func (j *Journal) Ready() error {
	if err := cmp.Or(j.stopped(), j.log.Ready()); err != nil {
		return err
	}
	j.mu.RLock()
	defer j.mu.RUnlock()
	if j.full == nil || errors.Is(j.full, events.ErrReadOnly) {
		return j.full
	}
	return fmt.Errorf("%w: %w", events.ErrReadOnly, j.full)
}

// IsFull reports whether the journal refuses values until it has space. Unlike [Journal.Ready], it makes no system
// call.
func (j *Journal) IsFull() bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.full != nil
}

// WasFull reports whether the journal has run out of space since it was opened. It stays true when a later write
// succeeds, whereas [Journal.Ready] then returns nil again.
func (j *Journal) WasFull() bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.wasFull
}

// IsUnwritable reports whether the log refuses even metadata: its disk is read-only, or it is full and has no spare
// space, as a stream. A full disk still takes metadata.
func (j *Journal) IsUnwritable() bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	why := cmp.Or(j.err, j.full)
	return writeProtected(why) || errors.Is(why, events.ErrReadOnly)
}

// stopped returns the error for writers if writes have stopped, or nil.
func (j *Journal) stopped() error {
	err := j.Err()
	if err == nil || errors.Is(err, events.ErrReadOnly) {
		return err
	}
	return fmt.Errorf("%w: %w", events.ErrStopped, err)
}

// Close completes queued changes and releases the log. Every call returns the same result, which includes any earlier
// failure of the journal. Later reads return [events.ErrStopped].
func (j *Journal) Close() error { return j.close() }

// stop stops all writing. The first call also logs err, sends an event, and returns true.
func (j *Journal) stop(err error) (first bool) {
	if !j.setErr(err) {
		return false
	}
	j.options.Log.Error("writes have stopped", "journal", j.name, "err", err)
	j.options.Notify(events.Event{Type: events.EventCorrupt, Detail: "writes have stopped: " + err.Error()})
	return true
}

func (j *Journal) setErr(err error) (first bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.err != nil || j.closed {
		return false
	}
	j.err = err
	return true
}

// fail stops writes and closes [Journal.Failed], unless writes had already stopped. If the disk has merely become
// read-only, the channel stays open.
func (j *Journal) fail(err error) {
	if writeProtected(err) {
		j.stop(fmt.Errorf("%w: %w", events.ErrReadOnly, err))
		return
	}
	if j.stop(err) {
		j.closeFailed()
	}
}

// Fail stops writes and always closes [Journal.Failed]. Call it when another process has taken over the log.
func (j *Journal) Fail(err error) {
	j.stop(err)
	j.closeFailed()
}

// closeWithin is how long Close waits for a remote log.
const closeWithin = 5 * time.Second

// finish implements Close.
func (j *Journal) finish() error {
	// Let the writer complete the queued changes. A remote log may never answer, so its calls are canceled after a
	// while.
	j.queue.close()
	patience := time.AfterFunc(closeWithin, j.cancel)
	j.writer.Wait()
	patience.Stop()

	j.expirer.close()
	j.log.Finish()

	err := j.Err()
	if errors.Is(err, events.ErrReadOnly) { // nothing is lost
		err = nil
	}
	if err := errors.Join(err, j.release()); err != nil {
		return fmt.Errorf("close store: %w", err)
	}
	return nil
}

// Abandon releases the index of a journal whose opening was not completed. An example is the journal of a standby
// process that has never taken over the log. Unlike Close, Abandon leaves the log open.
func (j *Journal) Abandon() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.closed = true // keeps readers away from the index
	j.cancel()
	return j.index.Close()
}

// release frees the index and closes the log.
func (j *Journal) release() error { return errors.Join(j.Abandon(), j.log.Close()) }

// Horizon returns the version up to which tombstones may be removed: the newest one that is both [Options.KeepDeleted]
// old and allowed by [Journal.Forget].
func (j *Journal) Horizon() events.Version {
	// The highest version that the journal had recorded KeepDeleted ago. Any version up to it is at least that old.
	oldest := j.past.At(j.options.Now().Add(-j.options.KeepDeleted))
	if allowed := j.forgotten.Load(); allowed.Compare(oldest) < 0 {
		return *allowed
	}
	return oldest
}

// Forget allows the removal of tombstones up to v, which are otherwise kept forever. The caller guarantees that no
// other node holds an older record of their keys. Tombstones still remain for [Options.KeepDeleted], to outlive
// records in transit, and while an unmerged segment may hold an older record.
func (j *Journal) Forget(v events.Version) {
	j.forgotten.Store(&v)
	// The horizon may have advanced, so let the log look for tombstones to remove.
	j.log.Tidy()
}

// Observe raises [Journal.Newest] to v. [Log.Load] calls it for versions whose records are gone. It takes no lock:
// after the load, the caller must hold mu.
func (j *Journal) Observe(v events.Version) {
	j.newest = times.Later(j.newest, v)
}

// StandsAt reports whether the current record of key is the line at the given location in the log.
func (j *Journal) StandsAt(key []byte, at segment.Place) bool {
	hash := j.index.Hash(key)
	j.mu.RLock()
	defer j.mu.RUnlock()
	r := j.index.Find(key, hash)
	return r != 0 && j.index.PlaceOf(r) == at
}

// Stands reports whether a file of the log holds any current record.
func (j *Journal) Stands(file uint32) bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.index.UsageOf(file) != index.Usage{}
}

// Usage returns how much of the log is occupied by current records.
func (j *Journal) Usage() index.Usage {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.index.Usage()
}

// Footprint returns the bytes that live records and tombstones take in the log. An expired record is a tombstone.
func (j *Journal) Footprint() (live, tombstones int64) {
	u := j.Usage()
	return u.Live, u.Dead
}

// Purged records that the log's files in [from, to) were removed.
func (j *Journal) Purged(from, to uint32) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for file := from; file < to; file++ {
		j.index.ForgetUsage(file)
	}
}
