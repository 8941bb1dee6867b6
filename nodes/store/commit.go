package store

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"dht/events"
)

// committer implements group commit: it evaluates queued changes in order, appends the resulting records to the log as
// one batch, updates the index, and then runs the callbacks. Only the writer goroutine uses it. The evaluation is in
// decide.go, and the writes of metadata ("notes") are in metadata.go.
type committer struct {
	journal  *Journal
	batch    batch
	full     bool           // the last write found the log full
	logging  rate.Sometimes // limits log messages about that
	lookup   lookup
	acquired bool // index memory is acquired for the batch

	appended time.Time // when the last batch was written
	trimAt   time.Time // see trimDelay
}

// idleAfter is how long the writer must be idle before it sorts the new keys for listings, and before it checks whether
// a full log has space again.
const idleAfter = time.Second

// trimDelay returns how long after a write the log is trimmed. Trimming removes the blanks that pad the end of the log,
// for tools that read the file; see [Log.Rest]. pause is the time between that write and the one before.
//
// Trimming takes a sync and makes the next write slower. So the delay is 1.5 times the pause, and a steady series of
// writes causes no trimming. Writes more than 90 seconds apart do not count as a series, and get the shortest delay.
func trimDelay(pause time.Duration) time.Duration {
	if pause > 90*time.Second {
		pause = 0
	}
	return max(pause, idleAfter) * 3 / 2
}

// write is the journal's writing goroutine.
func (j *Journal) write() {
	var requests []request
	idle := time.NewTimer(idleAfter)
	defer idle.Stop()

	for open := true; open; {
		select {
		case <-j.queue.wake:
		case <-idle.C:
			if wait := time.Until(j.committer.trimAt); wait > 0 && !j.committer.full {
				idle.Reset(wait)
			} else {
				j.committer.rest()
			}
			j.sortAtRest()
			if j.committer.full {
				idle.Reset(idleAfter)
			}
			continue
		}

		// Wait briefly for more requests, so that they share a sync. requests still holds the previous round, whose
		// size says how many callers may be about to write again.
		j.queue.linger(len(requests))
		requests, open = j.queue.take(requests)

		wasFull := j.committer.full
		requests = j.committer.commitNotes(requests)
		j.committer.commit(requests)
		if !wasFull { // while the log is full, writes must not put off the probe for space
			idle.Reset(idleAfter)
		}
	}

	j.committer.rest()
}

// maxBatchBytes is the approximate size limit of a batch.
const maxBatchBytes = 16 << 20

// commit executes requests in one or more batches.
func (c *committer) commit(requests []request) {
	for len(requests) > 0 {
		err := c.begin()

		n := 0
		together := len(requests)
		if c.full { // a delete must not fail because it shares a batch with a value
			together = 1
		}
		for err == nil && n < together && c.batch.bytes < maxBatchBytes {
			n += c.decide(requests[n:together])
		}

		// One append, and so one sync, covers the whole batch.
		if err == nil && len(c.batch.entries) > 0 {
			err = c.handleError(c.journal.log.Append(c.journal.ctx, c.batch.entries))
			now := time.Now()
			c.trimAt = now.Add(trimDelay(now.Sub(c.appended)))
			c.appended = now
		}

		if n == 0 { // nothing can be written
			n = len(requests)
		}
		c.answer(requests[:n], err)
		requests = requests[n:]
	}
}

// begin prepares the log for a batch, and returns an error if nothing can be written. [Log.Begin] checks that this
// process still owns the log, because otherwise a restart would not find the batch.
func (c *committer) begin() error {
	err := c.journal.log.Begin(c.journal.ctx)
	// A success is not passed to handleError, which would take it for proof that the log has space again.
	if stopped := c.journal.stopped(); stopped != nil || err == nil {
		return stopped
	}
	return c.handleError(err)
}

// answer publishes the batch if err is nil, and runs the callbacks.
func (c *committer) answer(requests []request, err error) {
	c.journal.notifyMu.Lock()
	defer c.journal.notifyMu.Unlock()

	if err == nil {
		c.publish()
	}
	c.releaseAcquired()
	c.batch.reset()

	for _, r := range requests {
		r.done(cmp.Or(r.err, err))
	}
}

// handleError updates the journal's state after a log operation, and returns the error for the callbacks.
func (c *committer) handleError(err error) error {
	errClass := classify(err)
	// A delete or a note may succeed while there is still no space for values.
	if why := c.journal.log.Full(); err == nil && why != nil {
		c.setFull(true, why)
		return nil
	}

	// A full log stays full after an error of any class. Only a success shows that it has space again.
	stillFull := c.full && errClass != classOK
	c.setFull(errClass == classFull || stillFull, err)
	switch errClass {
	case classOK:
		return nil
	case classFull:
		return fmt.Errorf("%w: %w", events.ErrReadOnly, err)
	case classRetry:
		return fmt.Errorf("%w: %w", events.ErrBusy, err)
	}

	// Any other error stops the journal.
	if errors.Is(err, ErrGone) {
		c.journal.stop(err)
		return c.journal.stopped()
	}
	c.journal.fail(err)
	// The batch may have been stored, so the caller must not be told that it failed.
	if errors.Is(err, events.ErrUnknown) {
		return err
	}
	return c.journal.stopped()
}

// setFull records whether the log is full. It logs at most once a minute, because the state flaps when only small
// writes fit.
func (c *committer) setFull(full bool, why error) {
	if c.full == full && !writeProtected(why) { // a full disk may become read-only too
		return
	}

	if !full {
		why = nil
	}
	j := c.journal
	c.full = full
	if full {
		c.logging.Do(func() {
			j.options.Log.Error("the disk is not writable: refusing writes until it is", "journal", j.name, "err", why)
		})
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	j.full = why
	j.wasFull = j.wasFull || full
}

// publishStep is the number of entries indexed per lock acquisition, which bounds the delay for readers.
const publishStep = 256

// publish makes the batch visible to readers. It releases the lock between steps, unless the batch has a transaction,
// of which readers must not see a part.
func (c *committer) publish() {
	step := publishStep
	if hasTransaction(c.batch.entries) {
		step = len(c.batch.entries)
	}

	for entries := range slices.Chunk(c.batch.entries, step) {
		if err := c.journal.publish(entries); err != nil { // unexpected: the memory was acquired
			c.journal.fail(fmt.Errorf("index written records: %w", err))
		}
	}
}

// publish applies durable entries to the index.
func (j *Journal) publish(entries []Entry) (err error) {
	j.mu.Lock()
	defer j.mu.Unlock()

	for i := range entries {
		j.index.Prefetch(entries[i].ref)
	}
	for i := range entries {
		e := &entries[i]
		if e.Dropped {
			j.index.Remove(e.Record.Key, e.hash)
			continue
		}
		err = cmp.Or(err, j.index.Set(&e.Record, e.hash, e.ref, e.At))
		j.Observe(e.Record.Version)
	}

	// Record the newest version at this time, from which [Journal.Horizon] later tells the age of tombstones.
	j.past.Note(j.options.Now(), j.newest)
	// Wake the expirer if a new value expires before the time that it is waiting for.
	j.expirer.wakeIfSooner()
	return err
}

// rest does the idle work: it trims the log, and probes a full log for space. Writes alone would not notice new space,
// because a read-only node may receive none.
func (c *committer) rest() {
	if c.full && c.begin() == nil {
		_ = c.handleError(c.journal.log.Probe(c.journal.ctx))
	}

	if c.full || c.journal.Err() != nil {
		return
	}

	err := c.journal.log.Rest()
	if writeProtected(err) { // acknowledged writes are already durable
		c.setFull(true, err)
		return
	}
	_ = c.handleError(err)
}
