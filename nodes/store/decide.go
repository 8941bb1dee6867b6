package store

import (
	"errors"
	"fmt"

	"dht/events"
	"dht/nodes/store/index"
)

// This file turns queued requests into the entries of a batch, which is appended to the log in one write. A request is
// a list of changes. Each change has a function Decide, which gets the key's current record and returns the next. A
// next record that is not Known, because it has no version, drops the key without a tombstone.
//
// The keys of several requests are looked up at once, and "change i" is the ith of their changes; see [lookup].

// lookupSize returns how many of the requests to look up together.
func lookupSize(requests []request) (n int) {
	for changes := 0; n < len(requests) && changes < index.Together; n++ {
		changes += len(requests[n].changes)
	}
	return n
}

// decide adds the first requests to the batch, and returns their number. It takes as many as one lookup covers, and
// stops early when the batch is full.
func (c *committer) decide(requests []request) (n int) {
	requests = requests[:lookupSize(requests)]
	c.lookup.look(c.journal, requests)

	// i is the index of the request's first change in the lookup.
	for i := 0; n < len(requests) && c.batch.bytes < maxBatchBytes; n++ {
		before := len(c.batch.entries)
		err := requests[n].err
		for k := range requests[n].changes {
			if err == nil {
				err = c.change(i + k)
			}
		}
		i += len(requests[n].changes)

		// A request is written entirely or not at all.
		if err != nil {
			c.batch.undo(before)
			requests[n].err = err
		}
	}

	c.lookup.reset()
	return n
}

// change decides change i. After an error none of its request may be written.
func (c *committer) change(i int) error {
	current, err := c.current(i)
	if err != nil {
		return err
	}

	next, write := c.lookup.changes[i].Decide(current)
	if !write {
		return nil
	}
	if err := c.admit(i, next); err != nil {
		return err
	}

	if current.Corrupt && next.Known() {
		c.dropUntrusted(i, next.Version)
	}
	c.add(i, &current, next)
	return nil
}

// admit checks the value's size and acquires index memory, so that adding the record to the index cannot fail once it
// is in the log.
func (c *committer) admit(i int, next events.Record) error {
	if len(next.Value) > c.journal.options.MaxValue {
		return fmt.Errorf("%w: a value is at most %d bytes long, this one %d",
			events.ErrTooLarge, c.journal.options.MaxValue, len(next.Value))
	}

	// Only a new key needs memory. A key with a ref is in the index already. A key that was written earlier in this
	// batch has acquired its memory then.
	if c.lookup.refs[i] != 0 || !next.Known() {
		return nil
	}
	key := c.lookup.changes[i].Key
	if r, _ := c.batch.find(key, c.lookup.hashes[i]); r.Known() {
		return nil
	}

	if err := c.journal.acquire(len(key)); err != nil {
		return fmt.Errorf("%w: %w", events.ErrReadOnly, err)
	}
	c.acquired = true
	return nil
}

// acquire sets aside index memory for a new key of size bytes.
// Usually some is free, and readers need not be locked out. Only growing the index takes the write lock.
func (j *Journal) acquire(size int) error {
	for !j.acquireSome(size) {
		if err := j.grow(size); err != nil {
			return err
		}
	}
	return nil
}

func (j *Journal) acquireSome(size int) bool {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.index.Acquire(size)
}

func (j *Journal) grow(size int) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.index.Grow(size)
}

// releaseAcquired releases the batch's unused index memory.
func (c *committer) releaseAcquired() {
	if !c.acquired {
		return
	}
	c.acquired = false
	c.journal.mu.Lock()
	defer c.journal.mu.Unlock()
	c.journal.index.ReleaseAcquired()
}

// dropUntrusted is called when a write with the version healed repairs a corrupt key. The index may still have a record
// of the key from before the damage, which cannot be trusted. dropUntrusted drops that record if its version is higher
// than healed. Otherwise it would win at the next start, and the key would be corrupt again.
func (c *committer) dropUntrusted(i int, healed events.Version) {
	j := c.journal
	key := c.lookup.changes[i].Key
	j.mu.RLock()
	defer j.mu.RUnlock()

	r := j.index.Find(key, c.lookup.hashes[i])
	if r == 0 {
		return
	}
	if left := j.index.Head(key, r); left.Version.Compare(healed) > 0 {
		c.add(i, &left, events.Record{})
	}
}

// current returns the current record for change i, including earlier writes in this batch.
func (c *committer) current(i int) (events.Record, error) {
	change := &c.lookup.changes[i]
	hash := c.lookup.hashes[i]
	if r, ok := c.batch.find(change.Key, hash); ok {
		return r, nil
	}

	// A blind change does not look at the current value, which therefore need not be read from disk.
	r := c.lookup.heads[i].record
	err := c.lookup.heads[i].err
	if !change.Blind {
		r, err = c.journal.get(change.Key, hash)
	}
	if !errors.Is(err, events.ErrCorrupt) {
		return r, err
	}

	// Damage hides the current record. The change gets a placeholder, so that it can store an intact record.
	version := c.journal.Newest() // upper bound on the damaged record's version
	// The floor bounds only what was lost before the start. A record that was damaged since then may be newer.
	if d := c.journal.corruption; d != nil && errors.Is(err, d.why) {
		version = d.floor
	}
	return events.Record{Key: change.Key, Version: version, Deleted: true, Corrupt: true}, nil
}

// add appends the record next to the batch, for change i. If next has no version, add appends an entry that drops the
// key instead. That entry carries the version of current.
func (c *committer) add(i int, current *events.Record, next events.Record) {
	change := &c.lookup.changes[i]
	key := change.Key
	e := Entry{
		Record:    normal(key, next),
		Atomic:    change.Atomic,
		unlocks:   current.IsIntent(),
		writeBack: change.WriteBack,
		hash:      c.lookup.hashes[i],
		ref:       c.lookup.refs[i],
	}

	if !next.Known() {
		e.Dropped = true
		e.Record = events.Record{Key: key, Version: current.Version}
	}
	if !e.Record.Version.IsZero() { // else there is nothing to drop
		c.batch.add(e)
	}
}
