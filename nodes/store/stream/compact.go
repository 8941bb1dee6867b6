package stream

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
	"dht/events/util/chans"
	"dht/nodes/store/segment"
)

// This file keeps the stream from growing without bound. A purge removes only the oldest messages, so the records in
// them that are still current are first appended again. These terms are used:
//
//   - A message is obsolete if none of its records is the current one of its key.
//   - A batch is the entries that the journal appends in one write. It may span several messages, its parts, and is
//     replayed only if all of them are there. So a purge must not split a batch.
//   - A note is a message with the journal's metadata, such as its owner. The stream must always hold one.
//   - A file is a group of 64 consecutive messages; see [fileOf]. The journal's index was made for files on disk, and
//     counts current records only by file.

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
	// At least 1/step of the stream is compacted at a time. A purge blocks writes, so purges should be few. atOnce and
	// atOnceBytes limit the number and the size of the rewrites that are passed to the journal in one call.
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

func (c *compactor) signal() { chans.Signal(c.wake) }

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

		more, err := c.compactSome(periodic)
		for more && err == nil {
			more, err = c.compactSome(false)
		}
		if err != nil && c.log.ctx.Err() == nil {
			c.log.options.Log.Warn("the stream could not be cleaned", "stream", c.log.name, "err", err)
		}
	}
}

// compactSome compacts the oldest part of the stream if that is worthwhile, and reports whether it did. periodic is
// true for the first call after each tick of compactEvery.
func (c *compactor) compactSome(periodic bool) (more bool, err error) {
	info, err := c.log.stream.Info(c.log.ctx)
	if err != nil {
		return false, err
	}
	total := int64(info.State.Bytes)
	if total <= c.sizeBudget(periodic, info.Config.MaxBytes) {
		return false, nil
	}

	// Write a fresh note, so that one remains after the purge. Once it is written, the journal's index reflects all
	// earlier messages, and can tell which of them are obsolete.
	if err := c.log.confirm(); err != nil {
		return false, err
	}

	// Purge the obsolete messages at the start. If they are fewer than 1/step of all, make more of them obsolete first.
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
	// keep is the size that compaction is not expected to reduce. Dead counts tombstones and expired values. Compaction
	// can drop only the old ones among them, and rewrites the others. If all of them always counted as garbage, a
	// stream with many young tombstones would be compacted over and over. So they count as garbage only once per
	// periodic check.
	usage := c.log.journal.Load().Usage()
	keep := usage.Live
	if !periodic {
		keep += usage.Dead
	}
	c.enough.Store(keep / 4)
	budget := 2*keep + maxGarbage
	// A full stream would refuse the rewrites, so start at half of the stream's limit. But wait until the garbage is a
	// quarter of keep, or a stream that is half full of current data would be compacted constantly.
	if maxBytes > 0 {
		budget = min(budget, max(maxBytes/2, keep*5/4))
	}
	return budget
}

// obsoleteThrough returns the end of the initial run of obsolete messages before note.
func (c *compactor) obsoleteThrough(first, note uint64) (through uint64) {
	through = first - 1
	for next := first; ; next = through + 1 {
		end := next | messageMask // of its file
		// Stop at the file that has the note, or that still holds a current record. The result must not split a batch.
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

// rewrite returns a change that rewrites an entry if it is still current. A value is appended as it is. A tombstone or
// an expired value is dropped if the journal allows that (see [store.Journal.Horizon]), and is otherwise appended as a
// tombstone. The decision returns false to write nothing, and the zero record to drop the key.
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
