package store

import (
	"errors"
	"fmt"

	"dht/events"
	"dht/nodes/store/index"
	"dht/nodes/store/segment"
)

// Get returns the durable record of key, which may be a tombstone, expired, or zero for an unknown key. It returns
// [events.ErrCorrupt] if damage may affect the key. The record's slices stay valid and must not be modified.
func (j *Journal) Get(key []byte) (events.Record, error) {
	return j.get(key, j.index.Hash(key))
}

// get is like Get, with a precomputed hash.
func (j *Journal) get(key []byte, hash uint64) (events.Record, error) {
	for {
		j.mu.RLock()
		r, at, err := j.lookup(key, hash)
		j.mu.RUnlock()
		// at is the record's place in the log. A zero place means that r is complete, and nothing has to be read.
		if err != nil || at.Size == 0 {
			return r, err
		}

		// The value is not cached. Read it without the lock, so that the disk delays no writer.
		r, err = j.log.Read(key, at)
		switch {
		case errors.Is(err, ErrMoved): // merged meanwhile
			continue
		case errors.Is(err, events.ErrCorrupt):
			j.damagedSinceOpen.Store(true)
			j.options.Notify(events.Event{Type: events.EventCorrupt, Key: key, Detail: err.Error()})
			err = fmt.Errorf("%w; %s", err, fsckAdvice)
		case err == nil && j.options.Memory > 0 && len(r.Value) <= index.MaxCachedValue:
			j.cache(&r, hash, at)
		}
		return r, err
	}
}

// GetAll is like Get for several keys. It is faster, because the misses of the CPU cache for different keys overlap.
//
// It calls the function each once per key, in any order. That function must be quick, and must not call the journal. If
// take is not nil, it is given the size of a key's value, and decides whether to load that value. If it declines, the
// record is returned without its value. Up to [events.MaxAtomicReads] records without values are read at one moment.
func (j *Journal) GetAll(keys [][]byte, take func(i, size int) bool, each func(i int, r events.Record, err error)) {
	if len(keys) <= readBatch {
		j.getSome(keys, take, each)
		return
	}

	for from := 0; from < len(keys); from += readBatch {
		taken := take
		if take != nil {
			taken = func(i, size int) bool { return take(from+i, size) }
		}
		some := keys[from:min(from+readBatch, len(keys))]
		j.getSome(some, taken, func(i int, r events.Record, err error) { each(from+i, r, err) })
	}
}

// readBatch is how many keys are read at a time. Their hashes and refs stay on the stack, and each has a bit in the
// result of [Journal.getInMemory].
const readBatch = events.MaxAtomicReads

// getSome is GetAll for up to readBatch keys.
func (j *Journal) getSome(keys [][]byte, take func(i, size int) bool, each func(i int, r events.Record, err error)) {
	var hashes [readBatch]uint64
	for i, key := range keys {
		hashes[i] = j.index.Hash(key)
	}

	onDisk := j.getInMemory(keys, hashes[:len(keys)], take, each)
	for i, key := range keys {
		if onDisk&(1<<i) != 0 {
			r, err := j.get(key, hashes[i])
			each(i, r, err)
		}
	}
}

// getInMemory calls each for the keys that need no read from the log, under one acquisition of the lock. It returns a
// bit for each of the other keys.
func (j *Journal) getInMemory(keys [][]byte, hashes []uint64, take func(i, size int) bool,
	each func(i int, r events.Record, err error)) (onDisk uint32) {
	var room [readBatch]index.Ref
	j.mu.RLock()
	defer j.mu.RUnlock()
	if err := j.checkReadable(); err != nil {
		for i := range keys {
			each(i, events.Record{}, err)
		}
		return 0
	}

	refs := j.index.FindAll(hashes, room[:0], func(i int) []byte { return keys[i] })
	for _, at := range refs {
		j.index.Prefetch(at)
	}

	for i, at := range refs {
		blind := take != nil && at != 0 && !take(i, j.index.ValueSize(at))
		r, from, err := j.recordAt(keys[i], at, blind)
		if from.Size != 0 {
			onDisk |= 1 << i
			continue
		}
		each(i, r, err)
	}
	return onDisk
}

// cache caches a value that was read from at, unless it has been overwritten since.
func (j *Journal) cache(r *events.Record, hash uint64, at segment.Place) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.closed {
		j.index.CacheValue(r, hash, at)
	}
}

// lookup finds the record of key, or where it is to be read. mu must be held.
func (j *Journal) lookup(key []byte, hash uint64) (events.Record, segment.Place, error) {
	if err := j.checkReadable(); err != nil {
		return events.Record{}, segment.Place{}, err
	}
	return j.recordAt(key, j.index.Find(key, hash), false)
}

// recordAt returns the record for index entry r, or its place if it must be read from the log. r is 0 for a key without
// an entry. blind means that the caller does not need the value: the record then has none, and aliases key. mu must be
// held.
func (j *Journal) recordAt(key []byte, r index.Ref, blind bool) (events.Record, segment.Place, error) {
	// In a damaged log, a key without an entry may be one whose only line was lost.
	if j.corruption != nil && (r == 0 || !j.corruption.certain(j.index.PlaceOf(r))) {
		return events.Record{}, segment.Place{}, j.corruption.why
	}

	switch {
	case r == 0:
		return events.Record{}, segment.Place{}, nil
	case blind:
		return j.index.Head(key, r), segment.Place{}, nil
	case !j.index.InMemory(r):
		return events.Record{}, j.index.PlaceOf(r), nil
	}
	return j.index.Record(key, r), segment.Place{}, nil
}

// certain reports whether the record at the given place can be trusted, because no damage follows it that could hide a
// newer one. mu must be held.
func (j *Journal) certain(at segment.Place) bool {
	return j.corruption == nil || j.corruption.certain(at)
}

// checkReadable returns an error if the journal cannot serve reads: it is closed, or another process may be writing its
// log. mu must be held.
func (j *Journal) checkReadable() error {
	if j.closed {
		return events.ErrStopped
	}
	return j.log.Current()
}
