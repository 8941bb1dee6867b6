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

// cleaner keeps the stream small: it writes anew what stands of the oldest messages, and purges them. It belongs
// to one goroutine; reads and writes go on beside.
type cleaner struct {
	log     *log
	wake    chan struct{} // holds a token when there may be something to gain
	written atomic.Int64  // bytes since it last looked
	enough  atomic.Int64  // after so many it looks again
}

const (
	// cleanEvery is how often the cleaner looks around by itself, for what expires and for old tombstones.
	cleanEvery = time.Minute
	// lookAfter is how much is written at least before it looks around: a quarter of what stands, if that is more.
	lookAfter = 1 << 20
	// maxGarbage is what a stream may take beside twice what stands: in a small one writes would wait for a purge
	// every second.
	maxGarbage = 16 << 20
	// step is which part of the stream is cleaned at once at least: writes wait for a purge. atOnce is how many
	// entries, and atOnceBytes how many bytes, are written anew together.
	step        = 4
	atOnce      = 256
	atOnceBytes = 64 << 10
	// perMessage is what a message takes beside its entries, about.
	perMessage = 200
)

func newCleaner(l *log) *cleaner { return &cleaner{log: l, wake: make(chan struct{}, 1)} }

// wrote notes how much was written.
func (c *cleaner) wrote(n int) {
	if c.written.Add(int64(n)) > max(lookAfter, c.enough.Load()) {
		c.signal()
	}
}

func (c *cleaner) signal() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *cleaner) run() {
	tick := time.NewTicker(cleanEvery)
	defer tick.Stop()
	for {
		ripe := false
		select {
		case <-c.log.ctx.Done():
			return
		case <-c.wake:
		case <-tick.C:
			ripe = true
		}
		c.written.Store(0)
		for more := true; more; ripe = false {
			var err error
			if more, err = c.cleanSome(ripe); err != nil {
				if c.log.ctx.Err() == nil {
					c.log.options.Log.Warn("the stream could not be cleaned", "stream", c.log.name, "err", err)
				}
				break
			}
		}
	}
}

// cleanSome cleans the oldest part of the stream, if that is worth it; more says that it was. Tombstones are worth
// something only where they may be ripe.
func (c *cleaner) cleanSome(ripe bool) (more bool, err error) {
	info, err := c.log.stream.Info(c.log.ctx)
	if err != nil {
		return false, err
	}
	total := int64(info.State.Bytes)
	if total <= c.room(ripe, info.Config.MaxBytes) {
		return false, nil
	}
	// The journal knows all that is before the note, which is also the one that stays.
	if err := c.log.confirm(); err != nil {
		return false, err
	}
	first, note := max(info.State.FirstSeq, 1), c.log.noteAt.Load()
	through := c.dead(first, note)
	if (through+1-first)*step < note-first { // little is to be had without reading
		renewed, err := c.renew(through+1, note-1, total/step)
		if err != nil {
			return false, err
		}
		through = max(through, renewed)
	}
	return through >= first, c.purge(through)
}

// room is what the stream may take.
func (c *cleaner) room(ripe bool, most int64) int64 {
	stands := c.log.journal.Load().Usage()
	keep := stands.Live
	if !ripe {
		keep += stands.Dead
	}
	c.enough.Store(keep / 4)
	room := 2*keep + maxGarbage
	if most > 0 { // a stream that is full takes nothing that is written anew
		room = min(room, max(most/2, keep*5/4))
	}
	return room
}

// dead is the last of the oldest messages, before a note, in which nothing stands.
func (c *cleaner) dead(first, note uint64) (through uint64) {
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

// renew writes anew what stands of so many bytes of messages, and returns the last of them.
func (c *cleaner) renew(from, last uint64, most int64) (through uint64, err error) {
	var changes []events.Change
	pending, read := 0, int64(0)
	flush := func() error {
		err := c.log.apply(changes)
		changes, pending = nil, 0
		return err
	}
	err = c.log.scan(c.log.ctx, from, last, func(m message) error {
		if read > most && m.part.i == 1 {
			return errEnough
		}
		err := decode(m.seq, m.data, func(a *events.Answer, at segment.Place) error {
			if c.log.journal.Load().StandsAt(a.Key, at) {
				changes, pending = append(changes, c.again(a)), pending+int(at.Size)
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

// again is the change that writes an entry anew, if it stands.
func (c *cleaner) again(a *events.Answer) events.Change {
	r := a.Record()
	return events.Change{Key: r.Key, Blind: true, Decide: func(current events.Record) (events.Record, bool) {
		switch {
		case current.Version != r.Version || !current.Known():
			return events.Record{}, false
		case current.Live(c.log.options.Date()):
			return r, true
		case current.Version.Compare(c.log.journal.Load().Horizon()) <= 0: // nothing older is left that it hides
			return events.Record{}, true
		}
		return events.Record{Key: r.Key, Version: r.Version, Deleted: true}, true
	}}
}

// purge removes the messages through one.
func (c *cleaner) purge(through uint64) error {
	before := c.log.first.Load()
	if through < before {
		return nil
	}
	c.log.first.Store(through + 1) // first: who does not find a message any more is to look for it elsewhere
	if err := c.log.stream.Purge(c.log.ctx, jetstream.WithPurgeSequence(through+1)); err != nil {
		return fmt.Errorf("purge stream %s: %w", c.log.name, err)
	}
	c.log.journal.Load().Purged(fileOf(before), fileOf(through+1))
	c.log.batches.forget(through)
	c.log.options.Notify(events.Event{Type: events.EventMerge,
		Detail: fmt.Sprintf("stream %s: messages up to %d are purged", c.log.name, through)})
	return nil
}
