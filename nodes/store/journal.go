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
	"dht/nodes/store/index"
	"dht/nodes/store/segment"
)

// Journal is a store over a log. All methods are safe for concurrent use.
type Journal struct {
	options Options
	name    string // of the log, for people
	log     Log
	owner   atomic.Pointer[Ownership] // what the log says of itself: one goroutine at a time changes it
	queue   *queue
	writer  sync.WaitGroup
	ctx     context.Context // of all that the log does for the writer
	giveUp  func()          // ends it
	close   func() error
	failed  chan struct{}
	end     func() // closes failed, once

	committer committer
	expirer   *expirer
	forgotten atomic.Pointer[events.Version] // see Forget
	past      *events.Past                   // of newest

	// telling is held from when a batch is shown until those who wrote it are told,
	// and from when expired records are taken out until that is told: of each key
	// everything is told in the order in which it happened. It is locked before mu.
	telling sync.Mutex

	// sorting is held while new keys are on their way into the order: a listing waits for
	// them. It is locked before mu.
	sorting sync.Mutex

	mu     sync.RWMutex // guards what follows
	index  *index.Index
	newest events.Version
	doubt  *doubt // nil: no damage was found
	err    error  // why the journal stopped writing
	full   error  // why it writes nothing until there is room
	closed bool
}

// doubt is what damage leaves uncertain.
type doubt struct {
	why     error
	certain func(segment.Place) bool // what stands there hides nothing newer; called with mu held
	floor   events.Version           // what the damage hides is not newer
	places  []string                 // for people
}

// Name is where the journal is, for people: the path of a folder, or "stream" and its name.
func (j *Journal) Name() string { return j.name }

// Damage says where Open found the log damaged.
func (j *Journal) Damage() []string {
	if j.doubt == nil { // it does not change any more
		return nil
	}
	return slices.Clone(j.doubt.places)
}

// Stats counts the live keys; those that have expired do not count.
func (j *Journal) Stats() events.StoreStats {
	j.expire()
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.index.Stats()
}

// expireStep bounds how long readers wait for expired records to go.
const expireStep = 1000

// expire takes out of the index what has expired until now.
func (j *Journal) expire() {
	date := j.options.Date()
	if !j.due(date) {
		return
	}
	j.AdvanceExpiryWatermark(date, func(error) {}) // nobody may have asked for any of them
	for j.due(date) {
		j.tellExpired(date)
	}
}

func (j *Journal) tellExpired(now time.Time) {
	j.telling.Lock()
	defer j.telling.Unlock()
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

// Newest is the newest version ever recorded: a clock that moves past it never
// stamps what was stamped before the start. When damage may hide a newer one it
// is later than that.
func (j *Journal) Newest() events.Version {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.newest
}

// Apply queues changes: they are decided one after another, in the order of the
// calls. done is called once: with nil when everything written, and everything
// that was seen by a change that wrote nothing, is durable; else with the error
// because of which nothing of changes may be counted as written:
// [events.ErrReadOnly] when the disk is full, [events.ErrStopped] when it
// failed or the journal is closed, [events.ErrBadRequest] when a key is too
// short or too long. It is called from the store's goroutine, once
// the journal is closed from the caller's, and must neither block nor call the
// journal.
func (j *Journal) Apply(changes []events.Change, done func(error)) {
	if !j.queue.push(newRequest(changes, done)) {
		done(events.ErrStopped)
	}
}

// Failed is closed when a write failed for another reason than a full disk, or a
// sync for any reason. Nothing is written any more then, and the process should
// stop: what the disk holds is known again only after a restart.
//
// It is not closed when the folder was moved or removed, or another program
// changed it. Nothing is written any more then either, but the process should go
// on: perhaps it has the only copy that is left, and reads still give it.
func (j *Journal) Failed() <-chan struct{} { return j.failed }

// Err is why the journal stopped writing for good, nil when it has not.
func (j *Journal) Err() error {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.err
}

// Ready says why nothing can be written now, nil when it can: it looks whether the
// log still is the one that was opened.
func (j *Journal) Ready() error {
	if err := cmp.Or(j.stopped(), j.log.Ready()); err != nil {
		return err
	}
	j.mu.RLock()
	defer j.mu.RUnlock()
	if j.full != nil {
		return fmt.Errorf("%w: %w", events.ErrReadOnly, j.full)
	}
	return nil
}

// stopped is what writers are answered once the journal writes no more.
func (j *Journal) stopped() error {
	err := j.Err()
	if err == nil || errors.Is(err, events.ErrReadOnly) {
		return err
	}
	return fmt.Errorf("%w: %w", events.ErrStopped, err)
}

// Close finishes what is queued, and lets go of the log. It
// returns why the journal failed, if it did, and what went wrong with closing,
// the same each time it is called. Reads are [events.ErrStopped] from then on.
func (j *Journal) Close() error { return j.close() }

// stop stops all writing, and says so the first time.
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

// fail stops all writing, and asks for the end of the process, unless writing was stopped before.
//
// It does not end on a disk that can be read still, and nothing else.
func (j *Journal) fail(err error) {
	if writeProtected(err) {
		j.stop(fmt.Errorf("%w: %w", events.ErrReadOnly, err))
		return
	}
	if j.stop(err) {
		j.end()
	}
}

// Fail stops all writing, and asks for the end of the process in any case: another one has taken its place.
func (j *Journal) Fail(err error) {
	j.stop(err)
	j.end()
}

// closeWithin is how long a journal that closes waits for a log that others keep.
const closeWithin = 5 * time.Second

func (j *Journal) finish() error {
	j.queue.close()
	patience := time.AfterFunc(closeWithin, j.giveUp)
	j.writer.Wait()
	patience.Stop()
	close(j.expirer.stop)
	j.expirer.running.Wait()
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

// Abandon lets go of a journal that was not opened.
func (j *Journal) Abandon() error { return j.forgetAll() }

func (j *Journal) release() error {
	return errors.Join(j.forgetAll(), j.log.Close())
}

func (j *Journal) forgetAll() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.closed = true
	j.giveUp()
	return j.index.Close()
}

// Horizon is the version up to which tombstones may go.
func (j *Journal) Horizon() events.Version {
	oldest := j.past.At(j.options.Now().Add(-j.options.KeepDeleted))
	if allowed := j.forgotten.Load(); allowed.Compare(oldest) < 0 {
		return *allowed
	}
	return oldest
}

// Forget says that tombstones up to v may go: no other node holds an older
// record of their keys any more that could come here later. Without it
// they are kept for good. They also stay for Options.KeepDeleted, which a record
// that was delayed on its way must not outlive, and as long as an older record
// may be in a segment that was not merged since.
func (j *Journal) Forget(v events.Version) {
	j.forgotten.Store(&v)
	j.log.Tidy()
}

// Observe notes a version that was recorded once: for [Log.Load], where the record is gone.
func (j *Journal) Observe(v events.Version) {
	if v.Compare(j.newest) > 0 {
		j.newest = v
	}
}

// StandsAt reports whether what stands of key is at a place of the log.
func (j *Journal) StandsAt(key []byte, at segment.Place) bool {
	hash := j.index.Hash(key)
	j.mu.RLock()
	defer j.mu.RUnlock()
	r := j.index.Find(key, hash)
	return r != 0 && j.index.PlaceOf(r) == at
}

// Stands reports whether anything in a file of the log stands.
func (j *Journal) Stands(file uint32) bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.index.UsageOf(file) != index.Usage{}
}

// Usage is what the log is good for, over all.
func (j *Journal) Usage() index.Usage {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.index.Usage()
}

// Purged says that the log's files from one up to another are gone.
func (j *Journal) Purged(from, to uint32) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for file := from; file < to; file++ {
		j.index.ForgetUsage(file)
	}
}
