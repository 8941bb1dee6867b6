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

// Options say how a journal is opened. Owner is needed, the rest has defaults.
type Options struct {
	Owner Owner            // whose folder it must be
	Map   events.Cluster   // what Owner.Map names
	Now   func() time.Time // [time.Now]
	Date  func() time.Time // by which values end; Now
	FS    FS               // [OS]
	Log   *slog.Logger     // nowhere

	// Notify is told of what expires, within half a second, of what is merged and
	// of what is damaged; not of what Open finds: damage, see [Journal.Damage], and
	// what has expired before. Of each key it is told in order, after the done of
	// [Journal.Apply] that told of what expires now. It must neither block, nor call
	// the journal, nor keep the event's slices.
	Notify func(events.Event)

	// ReadOnly opens a folder to read only, which is left as it is: every write is [events.ErrReadOnly]. So is a folder
	// on a disk to which nobody can write.
	ReadOnly bool

	// ReserveSpace keeps disk space in a file of the data directory, so that deletes and merges work on a full disk.
	ReserveSpace bool

	Sealed   int64 // largest size of a segment: 64 MiB
	MaxValue int   // longest value, at most [events.MaxValue], which is the default

	// Memory bounds what keys and values take in memory, together; 0 is no bound.
	// The keys always stay there, with about 65 bytes each; the values as far as
	// they fit, the rest is read from the segments. A value longer than 4 KiB
	// always is.
	Memory int64

	// KeepDeleted is how long a tombstone is kept at least while the journal is open: a
	// minute. It must be longer than a record can be under way from another node.
	KeepDeleted time.Duration

	pages      int  // see [index.New]; only tests set it
	lookAlways bool // see committer.look; only tests set it
}

// WithDefaults fills in what was left out.
func (o Options) WithDefaults() Options {
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Date == nil {
		o.Date = o.Now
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

// Open opens the folder dir, making it if need be, and loads what is in it. It
// returns [events.ErrLocked] when another process uses the folder,
// [events.ErrWrongFolder] when the folder is not o.Owner's, [events.ErrCorrupt]
// when it has records but does not say whose. Damaged lines do not stop it: they are
// logged, and what they hide is [events.ErrCorrupt]. The journal must be closed.
func Open(dir string, o Options) (_ *Journal, err error) {
	o = o.WithDefaults()
	if o.Owner.Cluster == "" || o.Owner.Node == "" {
		return nil, fmt.Errorf("open store: %w: the owner needs a cluster and a node name: %s", events.ErrConfig, o.Owner)
	}
	folder, err := takeFolder(dir, o)
	if err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}
	f := newFiles(folder, o)
	if err := f.journal.Open(context.Background()); err != nil {
		return nil, err
	}
	if !folder.readOnly {
		f.merger.running.Go(f.merger.run)
		f.merger.signal()
	}
	return f.journal, nil
}

// takeFolder locks a folder, which it makes if need be.
func takeFolder(dir string, o Options) (*folder, error) {
	if o.ReadOnly {
		return lockFolder(o.FS, dir, true)
	}
	if err := o.FS.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	folder, err := lockFolder(o.FS, dir, false)
	if writeProtected(err) {
		return lockFolder(o.FS, dir, true)
	}
	return folder, err
}

// New makes a journal over a log, which name names for people. It is to be opened.
func New(name string, l Log, o Options) *Journal {
	o = o.WithDefaults()
	j := &Journal{options: o, name: name, log: l, queue: newQueue(), failed: make(chan struct{}),
		index: index.New(o.Memory, o.pages), past: events.NewPast(o.KeepDeleted)}
	j.forgotten.Store(&events.Version{})
	j.ctx, j.giveUp = context.WithCancel(context.Background())
	j.end = sync.OnceFunc(func() { close(j.failed) })
	j.owner.Store(&Ownership{})
	return j
}

// Open loads what is in the log, and begins to serve. It gives up when ctx ends. Errors are those of the function
// [Open]; after one nothing may be called any more. The journal must be closed.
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

// Replay shows a line of the log: for [Log.Load], which goes through them in order.
func (j *Journal) Replay(l *segment.Line, at segment.Place) error {
	j.Observe(l.Record.Version)
	return j.index.Replay(l, at)
}

// Loaded ends the replay.
func (j *Journal) Loaded() {
	for len(j.index.Expire(j.options.Date(), expireStep)) > 0 { // quietly: most were notified when it was time
	}
	j.index.Loaded()
	j.past.Note(j.options.Now(), j.newest)
	if j.index.Stats().Keys >= manyKeys {
		debug.FreeOSMemory() // what sorting them took
	}
}

// manyKeys is how many make it worth the while to give memory back at once.
const manyKeys = 100_000

// maxAhead is how far ahead of its clock a node accepts versions.
const maxAhead = 500 * time.Millisecond

// latest is a version that is not older than v nor than any stamped up to t.
func latest(t time.Time, v events.Version) events.Version {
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
