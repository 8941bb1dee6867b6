package index

import (
	"dht/events"
	"dht/nodes/store/segment"
)

// MaxCachedValue is the longest value that is kept in memory: a longer one is read from its segment, which costs little
// compared with sending it.
const MaxCachedValue = 4 << 10

// setValue replaces the value of the entry at r. If the new value has the size class of the cached one, it reuses that
// memory.
func (x *Index) setValue(r Ref, e entry, value []byte) {
	if old := e.value(); old != 0 && sameClass(e.valueSize(), len(value)) {
		e.setValueSize(len(value))
		copy(x.values.at(old), value)
		return
	}

	x.evict(e)
	e.setValueSize(len(value))
	x.admit(r, e, value)
}

// CacheValue caches a value that the caller has read from the line at the given place. It does nothing if the key has
// changed or expired since, or if the value is cached already.
func (x *Index) CacheValue(r *events.Record, hash uint64, at segment.Place) {
	found := x.Find(r.Key, hash)
	if found == 0 {
		return
	}
	if e := x.entry(found); e.place() == at && !e.inMemory() && e.has(flagListed) {
		x.admit(found, e, r.Value)
	}
}

// admit caches the value of e, evicting others if necessary.
func (x *Index) admit(r Ref, e entry, value []byte) {
	if len(value) == 0 || len(value) > MaxCachedValue {
		return
	}
	if _, size := valueClassOf(len(value)); x.makeRoom(size) {
		e.setValue(x.values.add(r, value)) // without memory, it stays on disk
	}
}

// makeRoom evicts values until size more bytes fit the memory limit, and reports whether they do. It evicts nothing
// during a load, when all values are equally useful.
//
// Eviction is random, which needs no bookkeeping on reads. A hot value is soon cached again.
func (x *Index) makeRoom(size int) bool {
	for x.limit > 0 && x.arena.used+x.values.used+int64(size) > x.limit {
		if x.values.count == 0 || x.bulk {
			return false
		}
		x.evict(x.entry(x.values.randomOwner()))
	}
	return true
}

// evict leaves the value of e on disk only. It may move the value of another entry.
func (x *Index) evict(e entry) {
	r := e.value()
	if r == 0 {
		return
	}

	e.setValue(0)
	if moved := x.values.release(r, e.valueSize()); moved != 0 {
		x.entry(moved).setValue(r)
	}
}
