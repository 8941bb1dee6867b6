package stream

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
	"dht/nodes/store/segment"
)

// compactor compacts the stream: it rewrites the current records of the oldest messages, and then purges those
// messages. It runs in one goroutine, concurrently with reads and writes.
type compactor struct {
	log     *log
	wake    chan struct{} // holds a token when there may be something to gain
	written atomic.Int64  // bytes since the last check
	enough  atomic.Int64  // bytes that trigger the next check
}

const (
	// compactEvery is the interval of the periodic check for expired values and old tombstones.
	compactEvery = time.Minute
	// checkAfter is the number of written bytes that triggers a check, unless a quarter of the current data is more.
	checkAfter = 1 << 20
	// maxGarbage is the slack beyond twice the current data. Without it, a small stream would be purged every second.
	maxGarbage = 16 << 20
	// At least 1/step of the stream is compacted at a time, because a purge blocks writes. atOnce and atOnceBytes limit
	// a batch of rewritten entries.
	step        = 4
	atOnce      = 256
	atOnceBytes = 64 << 10
	// perMessage is the approximate overhead of a message in bytes.
	perMessage = 200
)

func newCompactor(l *log) *compactor { return &compactor{log: l, wake: make(chan struct{}, 1)} }

// wrote notes how much was written.
func (c *compactor) wrote(n int) {
	if c.written.Add(int64(n)) > max(checkAfter, c.enough.Load()) {
		c.signal()
	}
}

func (c *compactor) signal() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *compactor) run() {
	tick := time.NewTicker(compactEvery)
	defer tick.Stop()
	for {
		periodic := false
		select {
		case <-c.log.ctx.Done():
			return
		case <-c.wake:
		case <-tick.C:
			periodic = true
		}
		c.written.Store(0)
		for more := true; more; periodic = false {
			var err error
			if more, err = c.compactSome(periodic); err != nil {
				if c.log.ctx.Err() == nil {
					c.log.options.Log.Warn("the stream could not be cleaned", "stream", c.log.name, "err", err)
				}
				break
			}
		}
	}
}

// compactSome compacts the oldest part of the stream if that is worthwhile, and reports whether it did. Tombstones
// count as garbage only at the periodic check.
func (c *compactor) compactSome(periodic bool) (more bool, err error) {
	info, err := c.log.stream.Info(c.log.ctx)
	if err != nil {
		return false, err
	}
	total := int64(info.State.Bytes)
	if total <= c.sizeBudget(periodic, info.Config.MaxBytes) {
		return false, nil
	}

	// Write a fresh metadata note, which survives the purge. All messages before it are indexed.
	if err := c.log.confirm(); err != nil {
		return false, err
	}

	first := max(info.State.FirstSeq, 1)
	note := c.log.noteAt.Load()
	through := c.obsoleteThrough(first, note)
	if (through+1-first)*step < note-first { // too few messages are entirely obsolete
		rewritten, err := c.rewriteLive(through+1, note-1, total/step)
		if err != nil {
			return false, err
		}
		through = max(through, rewritten)
	}
	return through >= first, c.purge(through)
}

// sizeBudget returns the stream size above which compaction starts. maxBytes is the stream's limit, if positive.
func (c *compactor) sizeBudget(periodic bool, maxBytes int64) int64 {
	usage := c.log.journal.Load().Usage()
	keep := usage.Live
	if !periodic {
		keep += usage.Dead
	}
	c.enough.Store(keep / 4)
	budget := 2*keep + maxGarbage
	if maxBytes > 0 { // compact early: a full stream would refuse the rewrites
		budget = min(budget, max(maxBytes/2, keep*5/4))
	}
	return budget
}

// obsoleteThrough returns the end of the initial run of obsolete messages before note.
func (c *compactor) obsoleteThrough(first, note uint64) (through uint64) {
	through = first - 1
	for next := first; ; next = through + 1 {
		end := next | messageMask // of its file
		if end >= note || c.log.journal.Load().Stands(fileOf(next)) {
			return c.log.batches.whole(through)
		}
		through = end
	}
}

var errEnough = errors.New("enough")

// rewriteLive appends anew the current records of about maxBytes of messages, and returns the last sequence covered.
func (c *compactor) rewriteLive(from, last uint64, maxBytes int64) (through uint64, err error) {
	var changes []events.Change
	pending := 0
	read := int64(0)
	flush := func() error {
		err := c.log.apply(changes)
		changes = nil
		pending = 0
		return err
	}

	err = c.log.scan(c.log.ctx, from, last, func(m message) error {
		// Stop only between batches, because a purge must not split one.
		if read > maxBytes && m.part.i == 1 {
			return errEnough
		}
		err := decode(m.seq, m.data, func(a *events.Answer, at segment.Place) error {
			if c.log.journal.Load().StandsAt(a.Key, at) {
				changes = append(changes, c.rewrite(a))
				pending += int(at.Size)
			}
			return nil
		})
		if m.part.i == m.part.n { // the rest of a batch may not be written yet
			through = m.seq
		}
		read += int64(len(m.data) + perMessage)
		if err == nil && (pending > atOnceBytes || len(changes) > atOnce) {
			err = flush()
		}
		return err
	})

	if err != nil && !errors.Is(err, errEnough) {
		return 0, err
	}
	return through, flush()
}

// rewrite returns a change that rewrites an entry if it is still current.
func (c *compactor) rewrite(a *events.Answer) events.Change {
	r := a.Record()
	return events.Change{Key: r.Key, Blind: true, Decide: func(current events.Record) (events.Record, bool) {
		switch {
		case current.Version != r.Version || !current.Known():
			return events.Record{}, false
		case current.Live(c.log.options.Date()):
			return r, true
		case current.Version.Compare(c.log.journal.Load().Horizon()) <= 0: // no older record is left to shadow
			return events.Record{}, true
		}
		return events.Record{Key: r.Key, Version: r.Version, Deleted: true}, true
	}}
}

// purge removes all messages up to and including through.
func (c *compactor) purge(through uint64) error {
	before := c.log.first.Load()
	if through < before {
		return nil
	}
	c.log.first.Store(through + 1) // before the purge, so that readers get ErrMoved
	if err := c.log.stream.Purge(c.log.ctx, jetstream.WithPurgeSequence(through+1)); err != nil {
		return fmt.Errorf("purge stream %s: %w", c.log.name, err)
	}
	c.log.journal.Load().Purged(fileOf(before), fileOf(through+1))
	c.log.batches.forget(through)
	c.log.options.Notify(events.Event{Type: events.EventMerge,
		Detail: fmt.Sprintf("stream %s: messages up to %d are purged", c.log.name, through)})
	return nil
}
