package index

import (
	"encoding/binary"
	"hash/maphash"
	"slices"

	"dht/events"
)

// table finds entries by key: open addressing with linear probing, in many
// small parts so that growing one never takes long. In which part a key is says its
// [events.ScanPlace], so that a scan goes part by part; where in it, a hash that nobody can foresee.
type table struct {
	seed  maphash.Seed
	parts [1 << tableBits]part
}

const (
	tableBits = 10 // of the hash say in which part a key is: the first of its place in a scan
	slotSize  = 6
)

// part is a piece of the table. A slot holds the entry's ref, then 16 bits of the
// key's hash; 0 is free. These say where to begin looking, in proportion to the
// number of slots, which may be any.
type part struct {
	slots []byte // and two bytes more, for a slot is read with what follows it
	size  int
	count int
}

// slot is what one holds.
type slot uint64

func slotOf(hash uint64, r Ref) slot { return slot(uint16(hash))<<32 | slot(r) }
func (s slot) ref() Ref              { return Ref(s) }
func (s slot) hash() uint16          { return uint16(s >> 32) }

func (p *part) at(i int) slot {
	return slot(binary.LittleEndian.Uint64(p.slots[i*slotSize:]) & (1<<48 - 1))
}

func (p *part) set(i int, s slot) {
	binary.LittleEndian.PutUint32(p.slots[i*slotSize:], uint32(s))
	binary.LittleEndian.PutUint16(p.slots[i*slotSize+4:], uint16(s>>32))
}

func (t *table) hash(key []byte) uint64 {
	return uint64(events.ScanPlace(key))>>(32-tableBits)<<(64-tableBits) | maphash.Bytes(t.seed, key)>>tableBits
}

func (t *table) part(hash uint64) *part { return &t.parts[hash>>(64-tableBits)] }

// find returns the entry for which same is true.
func (t *table) find(a *arena, key []byte, hash uint64) Ref {
	p := t.part(hash)
	if p.size == 0 {
		return 0
	}
	for i := p.home(uint16(hash)); ; i = p.next(i) {
		s := p.at(i)
		if s == 0 || s.hash() == uint16(hash) && string(entry(a.at(s.ref())).key()) == string(key) {
			return s.ref()
		}
	}
}

// Together is how many keys are best looked up at once.
const Together = 256

// likely finds for each hash the entry that find will look at first, 0 where it
// will find none. It goes through the keys step by step, so that the processor
// waits for many places in memory at once, not for one after another.
func (t *table) likely(a *arena, hashes []uint64, refs []Ref) (sum byte) {
	for i, hash := range hashes {
		if p := t.part(hash); p.size > 0 {
			refs[i] = p.at(p.home(uint16(hash))).ref()
		}
	}
	for i, hash := range hashes {
		refs[i] = t.part(hash).likely(uint16(hash))
	}
	for _, r := range refs[:len(hashes)] {
		if r != 0 {
			key := entry(a.at(r)).key()
			sum += key[len(key)-1]
		}
	}
	return sum
}

func (p *part) likely(hash uint16) Ref {
	if p.size == 0 {
		return 0
	}
	for i := p.home(hash); ; i = p.next(i) {
		if s := p.at(i); s == 0 || s.hash() == hash {
			return s.ref()
		}
	}
}

// add inserts an entry whose key is not there yet.
func (t *table) add(hash uint64, r Ref) {
	p := t.part(hash)
	if p.count >= p.size*5/6 {
		p.grow()
	}
	p.put(slotOf(hash, r))
	p.count++
}

// remove takes out an entry that is there.
func (t *table) remove(hash uint64, r Ref) {
	p := t.part(hash)
	i := p.home(uint16(hash))
	for p.at(i).ref() != r {
		i = p.next(i)
	}
	p.count--
	// Move up what would no longer be found behind the gap.
	for j := p.next(i); p.at(j) != 0; j = p.next(j) {
		if home := p.home(p.at(j).hash()); p.distance(home, j) >= p.distance(i, j) {
			p.set(i, p.at(j))
			i = j
		}
	}
	p.set(i, 0)
}

// each calls f with every entry, in no order.
func (t *table) each(f func(Ref)) {
	for i := range t.parts {
		t.parts[i].each(f)
	}
}

func (p *part) each(f func(Ref)) {
	for i := range p.size {
		if s := p.at(i); s != 0 {
			f(s.ref())
		}
	}
}

func (p *part) home(hash uint16) int { return int(uint64(hash) * uint64(p.size) >> 16) }

func (p *part) next(i int) int {
	if i++; i < p.size {
		return i
	}
	return 0
}

// distance is the number of steps from slot i to slot j.
func (p *part) distance(i, j int) int {
	if j >= i {
		return j - i
	}
	return j - i + p.size
}

func (p *part) put(s slot) {
	i := p.home(s.hash())
	for p.at(i) != 0 {
		i = p.next(i)
	}
	p.set(i, s)
}

// grow makes room for a quarter more, and for as many as the memory that Go gives for that has.
func (p *part) grow() {
	old := *p
	p.slots = slices.Grow([]byte(nil), slotSize*max(8, old.size+old.size/4)+2)
	p.slots = p.slots[:cap(p.slots)]
	p.size = (len(p.slots) - 2) / slotSize
	for i := range old.size {
		if s := old.at(i); s != 0 {
			p.put(s)
		}
	}
}
