package index

import (
	"bytes"
	"errors"
	"hash/maphash"
	"slices"

	"dht/events"
	"dht/nodes/store/segment"
)

// Index maps each key to its current record. It is not safe for concurrent use.
//
// An entry is what the index keeps in memory of a record. The record itself is a line in a segment, one of the
// journal's files. A merge rewrites segments without their obsolete lines, and so moves the current ones. An entry is
// listed if it is live: neither a tombstone nor expired.
//
// Invariants:
//   - A key has one entry, whose [Ref] is stable until the key is removed. The Ref may then be reused.
//   - A new key is visible to lookups at once, and to ordered listings after it is sorted in.
//   - Every entry counts toward the [Usage] of the file that holds its line.
//   - Values may be evicted, but entries never are.
type Index struct {
	arena  arena // only entries, so a stale Ref is still safe to read
	values valueArena
	table  table
	order  order
	expiry expiry
	counts events.StoreStats      // of the listed entries
	known  int                    // how many entries there are
	usage  map[uint32]*Usage      // by segment id
	writes map[Ref]events.Version // Written versions, for the few records that have one
	locks  map[Ref]uint32         // the size of the line of each intent
	locked int64                  // the sum of those sizes
	limit  int64                  // for entries and values; 0 is none
	bulk   bool                   // loading: sorting is deferred
}

// State is the state of an entry.
type State byte

const (
	Expired State = iota // an expired value
	Deleted              // a tombstone
	Live                 // a value
)

// Usage counts the bytes of a segment that current records occupy.
type Usage struct {
	Live int64 // live records
	Dead int64 // tombstones, and expired records without their values
}

// Move records that a merge relocated an entry's line. A zero To removes the entry.
type Move struct {
	Ref      Ref
	From, To segment.Place
	Expired  bool // the expired record became a tombstone
}

// New returns an empty index. It caches values as long as it uses at most limit bytes; 0 means no limit.
//
// pages is the memory in MiB that the keys may take, and also the memory that the values may take. 0 selects the
// maximum. That is 16 GiB, which a [Ref] can address, or 512 MiB on 32-bit machines, to leave address space for the
// rest of the program.
func New(limit int64, pages int) *Index {
	return &Index{
		arena:  arena{newPage: newPage, limit: pages},
		values: valueArena{newPage: newPage, limit: pages},
		limit:  limit,
		table:  table{seed: maphash.MakeSeed()},
		expiry: expiry{times: map[Ref]int64{}},
		usage:  map[uint32]*Usage{},
		writes: map[Ref]events.Version{},
		locks:  map[Ref]uint32{},
		bulk:   true,
	}
}

// Loaded ends the bulk loading with which a new index begins. It sorts all keys at once, for ordered listings.
func (x *Index) Loaded() {
	refs := make([]Ref, 0, x.known)
	x.table.each(func(r Ref) {
		refs = append(refs, r)
	})
	x.order.build(&x.arena, refs)
	x.bulk = false
}

func (x *Index) entry(r Ref) entry { return entry(x.arena.at(r)) }

// Stats counts the live entries.
func (x *Index) Stats() events.StoreStats { return x.counts }

// PlaceOf returns the location of an entry's line.
func (x *Index) PlaceOf(r Ref) segment.Place { return x.entry(r).place() }

// InMemory reports whether the value of the entry at r need not be read.
func (x *Index) InMemory(r Ref) bool { return x.entry(r).inMemory() }

// ValueSize is how many bytes the value of the entry at r has.
func (x *Index) ValueSize(r Ref) int { return x.entry(r).valueSize() }

// StateOf returns the state of an entry.
func (x *Index) StateOf(r Ref) State {
	switch e := x.entry(r); {
	case e.has(flagListed):
		return Live
	case e.has(flagDeleted):
		return Deleted
	}
	return Expired
}

// Hash returns the hash of key that the other methods take. It needs no lock.
func (x *Index) Hash(key []byte) uint64 { return x.table.hash(key) }

// Find returns the entry of key, 0 when nothing is known of it.
func (x *Index) Find(key []byte, hash uint64) Ref { return x.table.find(&x.arena, key, hash) }

// FindAll is like [Index.Find] for many keys at once. key(i) returns the key whose hash is hashes[i]. The result reuses
// the memory of refs.
func (x *Index) FindAll(hashes []uint64, refs []Ref, key func(int) []byte) []Ref {
	refs = slices.Grow(refs[:0], len(hashes))[:len(hashes)]
	for from := 0; from < len(hashes); from += Together {
		to := min(from+Together, len(hashes))
		// likely finds a candidate for each hash without comparing keys. If it is another key's entry, look again.
		x.table.likely(&x.arena, hashes[from:to], refs[from:to])
		for i := from; i < to; i++ {
			if refs[i] != 0 && !x.is(refs[i], key(i)) {
				refs[i] = x.Find(key(i), hashes[i])
			}
		}
	}
	return refs
}

// is reports whether the entry at r, which may have been removed, is that of key.
func (x *Index) is(r Ref, key []byte) bool { return bytes.Equal(x.entry(r).key(), key) }

// Head returns an entry's record without the value. The record aliases key.
func (x *Index) Head(key []byte, at Ref) events.Record {
	e := x.entry(at)
	r := events.Record{Key: key, Version: e.version(), Deleted: e.has(flagDeleted)}
	if e.has(flagExpires) {
		r.Expires = x.expiry.times[at]
	}
	if e.has(flagWritten) {
		r.Written = x.writes[at]
	}
	return r
}

// Record returns a copy of an entry's record, including the value if it is cached.
func (x *Index) Record(key []byte, at Ref) events.Record {
	r := x.Head(key, at)
	var value []byte
	if e := x.entry(at); e.value() != 0 {
		value = x.values.at(e.value())[:e.valueSize()]
	}
	b := make([]byte, len(key)+len(value))
	copy(b, key)
	copy(b[len(key):], value)
	r.Key = b[:len(key):len(key)]
	r.Value = b[len(key):]
	return r
}

// Acquire sets aside memory for a new key of size bytes, so that [Index.Set] cannot fail for that key. It returns false
// if [Index.Grow] must be called first. The single writer may call it concurrently with readers.
func (x *Index) Acquire(size int) bool { return x.arena.acquire(entryHead + size) }

// Grow allocates memory after a failed [Index.Acquire], or returns [ErrFull].
func (x *Index) Grow(size int) error { return x.arena.grow(entryHead + size) }

// ReleaseAcquired gives back the acquired memory that is still unused.
func (x *Index) ReleaseAcquired() { x.arena.releaseAcquired() }

// Set makes r the current record of its key. at is the place of its line. ref is a possibly stale hint for the entry,
// or 0. Set may return [ErrFull] for a new key for which [Index.Acquire] has not set memory aside.
func (x *Index) Set(r *events.Record, hash uint64, ref Ref, at segment.Place) (err error) {
	if ref == 0 || !x.is(ref, r.Key) {
		ref = x.Find(r.Key, hash)
	}
	if ref == 0 {
		if ref, err = x.add(r.Key, hash); err != nil {
			return err
		}
	}

	// Take the old record out of the counts, overwrite it, and count the new one.
	e := x.entry(ref)
	x.account(e, -1)
	x.unlist(e)
	if e.has(flagExpires) {
		x.expiry.forget(ref)
	}
	x.forgetWrite(ref, e)
	x.forgetLock(ref)

	e.setVersion(r.Version)
	e.setPlace(at)
	x.setValue(ref, e, r.Value)

	// Only flagAdded survives. It says that the key still waits to be sorted in, whatever its record is.
	flags := e.flags() & flagAdded
	if r.Deleted {
		flags |= flagDeleted
	}
	if r.Expires != 0 {
		flags |= flagExpires
		x.expiry.set(ref, r.Expires)
	}
	if !r.Written.IsZero() {
		flags |= flagWritten
		x.writes[ref] = r.Written
	}
	e.setFlags(flags)
	if r.IsIntent() {
		x.locks[ref] = at.Size
		x.locked += int64(at.Size)
	}

	x.list(e)
	x.account(e, 1)
	return nil
}

// Prefetch loads an entry's value into the CPU cache. Consecutive calls overlap their cache misses. The result only
// keeps the compiler from removing the loads.
func (x *Index) Prefetch(r Ref) (sum byte) {
	if r == 0 {
		return 0
	}
	e := x.entry(r)
	if e.value() == 0 {
		return 0
	}
	value := x.values.at(e.value())[:e.valueSize()]
	return value[0] + value[len(value)/2] + value[len(value)-1]
}

// account adds an entry's line to its segment's usage, or subtracts it.
func (x *Index) account(e entry, sign int64) {
	at := e.place()
	u := x.usage[at.File]
	if u == nil {
		u = &Usage{}
		x.usage[at.File] = u
	}
	if e.has(flagListed) {
		u.Live += sign * int64(at.Size)
	} else { // a merge always drops an expired value
		u.Dead += sign * (int64(at.Size) - int64(e.valueSize()))
	}
}

// LockedBytes returns how much of all files the current intents occupy; see [events.Record.IsIntent].
func (x *Index) LockedBytes() int64 { return x.locked }

// forgetLock stops counting the intent of an entry, if it has one.
func (x *Index) forgetLock(r Ref) {
	if size, isLocked := x.locks[r]; isLocked {
		x.locked -= int64(size)
		delete(x.locks, r)
	}
}

// UsageOf returns how much of one file current records occupy.
func (x *Index) UsageOf(file uint32) Usage {
	if u := x.usage[file]; u != nil {
		return *u
	}
	return Usage{}
}

// Usage returns the total over all files.
func (x *Index) Usage() (sum Usage) {
	for _, u := range x.usage {
		sum.Live += u.Live
		sum.Dead += u.Dead
	}
	return sum
}

// ForgetUsage forgets a file that is gone.
func (x *Index) ForgetUsage(file uint32) { delete(x.usage, file) }

// MoveAll updates the entries whose lines a merge has relocated. The result only keeps the compiler from removing the
// loads that prefetch the entries.
func (x *Index) MoveAll(moves []Move) (sum byte) {
	for _, m := range moves { // prefetch
		sum += x.entry(m.Ref).flags()
	}
	for _, m := range moves {
		x.move(m)
	}
	return sum
}

// move applies m, unless the entry has changed since.
func (x *Index) move(m Move) {
	e := x.entry(m.Ref)
	// The key was written or removed during the merge.
	if e.place() != m.From {
		return
	}
	if m.To == (segment.Place{}) {
		x.Remove(e.key(), x.Hash(e.key()))
		return
	}
	x.account(e, -1)
	e.setPlace(m.To)
	if m.Expired {
		x.expiry.forget(m.Ref)
		x.forgetWrite(m.Ref, e)
		x.setValue(m.Ref, e, nil)
		e.setFlags(e.flags()&flagAdded | flagDeleted)
	}
	x.account(e, 1)
}

// add makes an entry for a key that is not known yet.
func (x *Index) add(key []byte, hash uint64) (Ref, error) {
	r, err := x.arena.alloc(entryHead + len(key))
	if err != nil {
		return 0, err
	}
	x.makeRoom(0) // keys displace values

	e := x.entry(r)
	clear(e[:entryHead])
	e.setKey(key)
	x.table.add(&x.arena, hash, r)
	x.known++
	if x.bulk {
		return r, nil
	}
	x.order.add(&x.arena, r)
	// Keys that were removed before they were sorted in are still in the list of added ones. Do not let them pile up.
	if len(x.order.added) > 2*x.known+maxStale {
		x.order.prune(&x.arena)
	}
	return r, nil
}

// Remove forgets key.
func (x *Index) Remove(key []byte, hash uint64) {
	r := x.table.find(&x.arena, key, hash)
	if r == 0 {
		return
	}
	e := x.entry(r)
	x.account(e, -1)
	x.unlist(e)
	if !x.bulk {
		x.order.remove(&x.arena, r)
	}
	x.expiry.forget(r)
	x.forgetWrite(r, e)
	x.forgetLock(r)
	x.setValue(r, e, nil)
	x.table.remove(hash, r)
	x.known--
	size := e.keySize()
	clear(e[:entryHead])
	x.arena.release(r, entryHead+size)
}

// list marks an entry as live and counts it, unless it is a tombstone.
func (x *Index) list(e entry) {
	if !e.has(flagDeleted) {
		x.count(e, 1)
		e.setFlags(e.flags() | flagListed)
	}
}

// count adds a live entry to the counts, or takes it off.
func (x *Index) count(e entry, sign int) {
	x.counts.Keys += sign
	x.counts.Bytes += int64(sign) * e.liveBytes()
	if e.has(flagExpires) {
		x.counts.Expiring += sign
	}
}

// unlist reverses list, if the entry is live.
func (x *Index) unlist(e entry) {
	if e.has(flagListed) {
		x.count(e, -1)
		e.setFlags(e.flags() &^ flagListed)
	}
}

// Replay applies a line of the journal. The highest version wins, and on a tie the later line.
func (x *Index) Replay(l *segment.Line, at segment.Place) error {
	hash := x.Hash(l.Record.Key)
	r := x.Find(l.Record.Key, hash)
	switch {
	// The index already has a newer record. An entry begins with the 16 bytes of its version.
	case r != 0 && bytes.Compare(x.entry(r)[:16], l.Record.Version[:]) > 0:
	case l.Kind == segment.KindDrop:
		x.Remove(l.Record.Key, hash)
	default:
		return x.Set(&l.Record, hash, r, at)
	}
	return nil
}

// Close frees all memory. The index must not be used afterwards.
func (x *Index) Close() error { return errors.Join(x.arena.close(), x.values.close()) }
