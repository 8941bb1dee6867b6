package store

import (
	"runtime/debug"

	"dht/events"
	"dht/nodes/store/index"
)

// List returns up to limit live keys that have prefix and are greater than after, in byte order. more reports whether
// others follow. If the log is damaged, it returns [events.ErrCorrupt] and the unaffected keys, those for which
// j.certain holds. The keys must not be modified.
func (j *Journal) List(prefix, after []byte, limit int) (keys []events.KeyInfo, more bool, err error) {
	return j.Search(prefix, after, limit, nil)
}

// Search is like [Journal.List], but choose decides about each key. It is called under a lock, and must not retain the
// key.
func (j *Journal) Search(prefix, after []byte, limit int, choose func(key []byte) events.Choice) (
	keys []events.KeyInfo, more bool, err error) {
	j.expire()
	more, err = j.walk(after, func(after []byte) (cursor index.Page) {
		keys, cursor = j.index.Keys(keys, prefix, after, limit, choose, j.certain)
		return cursor
	})
	return keys, more, err
}

// ListByHash returns the live keys that begin with prefix and pass filter, ordered by their places and starting at the
// place from. The place of a key is its hash, [events.ScanPlace]. The result exceeds limit only to keep the keys of one
// place together. more reports whether others may follow.
//
// As with [Journal.List], damage may hide some keys. Otherwise a listing of several pages finds every key that exists
// from its first call to its last, whatever else changes.
func (j *Journal) ListByHash(prefix []byte, from uint32, limit int, filter events.Filter) (
	keys []events.KeyInfo, more bool, err error) {
	j.expire()
	page := index.HashPage{Prefix: prefix, From: from, Limit: limit, Filter: filter, Visible: j.certain}

	// If few keys have the prefix, it is cheaper to read them all in key order. Otherwise read a stretch of the index's
	// hash table, which is ordered by place; see [index.HashPage].
	if len(prefix) > 0 && j.isRare(&page) {
		_, err = j.walk(nil, func(after []byte) index.Page { return page.StepByKey(j.index, after) })
	} else {
		for unfinished := true; unfinished; {
			unfinished = false // stays so if the journal is closed
			err = j.readIndex(func() { unfinished = page.Step(j.index) })
		}
	}

	if err != nil && events.CodeOf(err) != events.ErrCorrupt {
		return nil, false, err
	}
	keys, more = page.Keys()
	return keys, more, err
}

// isRare reports whether few keys have the prefix of page.
func (j *Journal) isRare(page *index.HashPage) bool {
	j.sort()
	j.mu.RLock()
	defer j.mu.RUnlock()
	return !j.closed && page.IsRare(j.index)
}

// Scan is like [Journal.List], but returns all records, including tombstones and expired ones, without their values.
// It is not a snapshot: a write between two calls may appear in the second. Locks are held only briefly.
//
// A million keys take about 0.25 s of CPU, plus 0.5 s for sorting if they are new; see BenchmarkScan. There is no
// index by version, so callers must filter.
func (j *Journal) Scan(after []byte, limit int) (records []events.Record, more bool, err error) {
	more, err = j.walk(after, func(after []byte) (cursor index.Page) {
		records, cursor = j.index.Scan(records, after, limit, j.certain)
		return cursor
	})
	return records, more, err
}

// walk calls step until the listing is complete. Each call returns a cursor, whose At is the key to resume after, or
// nil at the end. The lock is released between the calls, so writes wait for one step at a time.
func (j *Journal) walk(after []byte, step func(after []byte) index.Page) (more bool, err error) {
	j.sort()
	for {
		var cursor index.Page
		err := j.readIndex(func() { cursor = step(after) })
		if cursor.At == nil {
			return cursor.More, err
		}
		after = cursor.At
	}
}

// readIndex calls read with the read lock held, unless the journal is unreadable. If the log is damaged, it still calls
// read, and returns [events.ErrCorrupt] each time. So a listing goes on despite that error, and returns it at the end.
func (j *Journal) readIndex(read func()) error {
	j.mu.RLock()
	defer j.mu.RUnlock()
	if err := j.checkReadable(); err != nil {
		return err
	}
	read()
	if j.corruption != nil {
		return j.corruption.why
	}
	return nil
}

// sortStep is how many new keys are sorted into the index at a time. It bounds how long others wait for the lock.
const sortStep = 512

// sort makes the keys added until now show in listings. The index defers that work; see [index.Added]. It takes the
// lock for one short step at a time, and does the slow part, Arrange, without it.
func (j *Journal) sort() {
	j.sortMu.Lock()
	defer j.sortMu.Unlock()
	var added index.Added
	for left := j.unsorted(); left > 0; left -= sortStep {
		j.changeIndex(func(x *index.Index) { x.Take(&added, sortStep) })
	}
	added.Arrange()
	for left := added.Len(); left > 0; left -= sortStep {
		j.changeIndex(func(x *index.Index) { x.SortIn(&added, sortStep) })
	}
}

func (j *Journal) unsorted() int {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.index.Unsorted()
}

// sortAtRest sorts new keys while the queue is idle. After many keys it returns free memory to the OS.
func (j *Journal) sortAtRest() {
	sorted := 0
	for j.queue.idle() && j.sortSome() {
		sorted += sortStep
	}
	if sorted >= manyKeys {
		j.writer.Go(debug.FreeOSMemory)
	}
}

// sortSome reports whether there is more to sort.
func (j *Journal) sortSome() bool {
	j.changeIndex(func(x *index.Index) { x.Sort(sortStep) })
	return j.unsorted() > 0
}

// changeIndex calls change with the index locked, unless the journal is closed.
func (j *Journal) changeIndex(change func(*index.Index)) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.closed {
		change(j.index)
	}
}
