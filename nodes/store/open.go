package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"dht/events"
	"dht/nodes/store/index"
	"dht/nodes/store/segment"
)

// Options configure a journal. Only Owner is required.
type Options struct {
	Owner Owner            // the node that the log must belong to
	Map   events.Cluster   // the map that Owner.Map identifies
	Now   func() time.Time // default: [time.Now]
	Date  func() time.Time // the expiry clock; default: Now
	FS    FS               // default: [OS]

	// MapIsOutdated reports that the cluster has a newer map than Map. A log with another map of the same epoch then
	// keeps its own.
	MapIsOutdated bool
	Log           *slog.Logger // default: discard

	// Notify receives expiries (within half a second), merges and damage, except those that Open finds; see
	// [Journal.Damage]. A key's events arrive in order, and an expiry follows the callback of the write that stored
	// the value. Notify must not block, call the journal, or retain the event's slices.
	Notify func(events.Event)

	// ReadOnly leaves the directory unchanged, and fails writes with [events.ErrReadOnly]. A read-only disk implies
	// it.
	ReadOnly bool

	// SpareSpace keeps disk space in a file of the data directory, so that deletes and merges work on a full disk.
	SpareSpace bool
	// LockSpace is the least that SpareSpace keeps for the release of transactions' locks, and for write-backs.
	LockSpace int64

	Sealed   int64 // largest size of a segment: 64 MiB
	MaxValue int   // longest value, at most [events.MaxValue], which is the default

	// Memory limits the bytes of keys and values in memory; 0 means no limit. Keys are always resident, at about 65
	// bytes each. Values that do not fit, or exceed 4 KiB, are read from the log.
	Memory int64

	// KeepDeleted is the minimum lifetime of a tombstone while the journal is open, by default a minute. It must
	// exceed the time that a record can be in transit between nodes.
	KeepDeleted time.Duration

	// History and HistorySize are the initial arguments of [Journal.KeepHistory], except that an age of 0 leaves
	// existing files alone. History begins after [Journal.MarkFilled].
	History     time.Duration
	HistorySize int64
	// HistoryClock gives the times of history, or the zero time while it is not set yet. The default is Date.
	HistoryClock func() time.Time
	// HistoryAhead returns how far that clock may be ahead of other nodes. The default returns 0.
	HistoryAhead func() time.Duration

	pages       int  // see [index.New]; only tests set it
	checkAlways bool // check for moved files before every batch; only tests set it
}

// WithDefaults returns o with defaults for its unset fields.
func (o Options) WithDefaults() Options {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Date == nil {
		o.Date = o.Now
	}
	if o.HistoryClock == nil {
		o.HistoryClock = o.Date
	}
	if o.HistoryAhead == nil {
		o.HistoryAhead = func() time.Duration { return 0 }
	}
	if o.FS == nil {
		o.FS = OS()
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Notify == nil {
		o.Notify = func(events.Event) {}
	}
	if o.Sealed <= 0 || o.Sealed > segment.MaxSize {
		o.Sealed = 64 << 20
	}
	if o.MaxValue == 0 {
		o.MaxValue = events.MaxValue
	}
	if o.KeepDeleted == 0 {
		o.KeepDeleted = time.Minute
	}
	return o
}

// Open loads the journal in dir, creating the directory if necessary. It returns [events.ErrLocked] if dir is in use,
// [events.ErrWrongFolder] if it does not belong to o.Owner, and [events.ErrCorrupt] if it has records but no metadata.
// Damaged lines are only logged, and the affected keys read as [events.ErrCorrupt]. The caller must close the journal.
func Open(dir string, o Options) (_ *Journal, err error) {
	o = o.WithDefaults()
	if o.Owner.Cluster == "" || o.Owner.Node == "" {
		return nil, fmt.Errorf("open store: %w: the owner needs a cluster and a node name: %s", events.ErrConfig, o.Owner)
	}

	dataDir, err := acquireDir(dir, o)
	if err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}

	f := newFiles(dataDir, o)
	if err := f.journal.Open(context.Background()); err != nil {
		return nil, err
	}

	if !dataDir.readOnly {
		f.merger.running.Go(f.merger.run)
		f.merger.signal()
	}
	return f.journal, nil
}

// ErrCannotCreate means that the data directory does not exist and cannot be created.
var ErrCannotCreate = errors.New("create data directory")

// acquireDir locks dir, creating it if necessary.
func acquireDir(dir string, o Options) (*dataDir, error) {
	if o.ReadOnly {
		return lockDir(o.FS, dir, true)
	}
	if err := o.FS.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCannotCreate, err)
	}
	dataDir, err := lockDir(o.FS, dir, false)
	if writeProtected(err) {
		return lockDir(o.FS, dir, true)
	}
	return dataDir, err
}

// New returns a journal over l. name is used in messages. Call [Journal.Open] before using it.
func New(name string, l Log, o Options) *Journal {
	o = o.WithDefaults()
	j := &Journal{options: o, name: name, queue: newQueue(), failed: make(chan struct{}),
		index: index.New(o.Memory, o.pages), past: events.NewPast(o.KeepDeleted)}
	j.log = timedLog{l, &j.timer}
	j.forgotten.Store(&events.Version{})
	j.ctx, j.cancel = context.WithCancel(context.Background())
	j.closeFailed = sync.OnceFunc(func() { close(j.failed) })
	j.owner.Store(&Ownership{})
	return j
}

// Open loads the log and starts the journal, unless ctx is canceled first. It returns the same errors as the function
// [Open], after which the journal is unusable. Otherwise the caller must close it.
func (j *Journal) Open(ctx context.Context) error {
	j.committer = committer{journal: j, logging: rate.Sometimes{Interval: time.Minute}}
	j.committer.batch.reset()
	j.expirer = newExpirer(j)

	err := j.claim(ctx, j.options.Owner, j.options.Map)
	if err == nil {
		err = j.log.Load(ctx, j)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("open store: %w", err), j.release())
	}

	j.close = sync.OnceValue(j.finish)
	j.writer.Go(j.write)
	j.expirer.running.Go(j.expirer.run)
	return nil
}

// Replay applies a line to the index. [Log.Load] calls it in log order.
func (j *Journal) Replay(l *segment.Line, at segment.Place) error {
	j.Observe(l.Record.Version)
	return j.index.Replay(l, at)
}

// Loaded ends the replay.
func (j *Journal) Loaded() {
	for len(j.index.Expire(j.options.Date(), expireStep)) > 0 { // no events: most were sent before the restart
	}
	j.index.Loaded()
	// past remembers which version was the newest at each time, from which the age of a tombstone is judged.
	j.past.Note(j.options.Now(), j.newest)
	if j.index.Stats().Keys >= manyKeys {
		debug.FreeOSMemory() // return the memory that sorting the keys has used
	}
}

// manyKeys is the number of sorted keys from which returning memory to the OS pays off.
const manyKeys = 100_000

// maxAhead is how far ahead of the wall clock the version of a line that was lost to damage is assumed to be, at most.
const maxAhead = 500 * time.Millisecond

// latest returns a version that is at least v, and at least every version whose time is up to t.
func latest(t time.Time, v events.Version) events.Version {
	// Build the highest UUIDv7 of that millisecond: 48 bits of time, and then all ones except for the bits that give
	// the UUID's version and variant.
	w := events.Version{6: 0x7f, 7: 0xff, 8: 0xbf}
	for i := range 6 {
		w[i] = byte(t.UnixMilli() >> (40 - 8*i))
	}
	for i := 9; i < len(w); i++ {
		w[i] = 0xff
	}

	if w.Compare(v) < 0 {
		return v
	}
	return w
}
