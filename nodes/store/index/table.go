package index

import (
	"encoding/binary"
	"hash/maphash"
	"slices"

	"dht/events"
)

// table finds entries by key: open addressing with linear probing, in many small parts so that growing one never takes
// long.
//
// A key's place is its hash [events.ScanPlace], in whose order a scan returns keys. The place selects the key's part
// and its home slot, where probing begins. So the slots are almost in the order of a scan, and a page of a scan reads
// only the slots near its own keys. Such a part is called ordered. But a client can compute that hash, and choose keys
// that collide. A bulk load in the order of a scan collides too, because it crowds one end of a part. A part whose
// probes get long therefore switches to a secret hash, and is then called shuffled. The price is that a page has to
// read all of that part.
type table struct {
	seed  maphash.Seed
	parts [1 << tableBits]part
}

// The 32 bits of a place, from the highest:
//
//	| 10 bits: the part | 16 bits: the tag, which the slot keeps | 6 bits: unused |
const (
	tableBits = 10
	tagBits   = 16
	tagShift  = 32 - tableBits - tagBits
	partShift = 32 - tableBits
	maxTag    = 1<<tagBits - 1

	slotSize = 6
	// maxProbe is the longest probe in an ordered part. With random keys, one in 10¹³ is longer.
	maxProbe = 2048
)

// part is a piece of the table. A slot holds the entry's ref, then a tag of 16 bits from the key's hash; 0 is free. The
// tag is scaled to the number of slots to give the home slot, so that number need not be a power of two.
type part struct {
	slots    []byte // and two bytes more, because a slot is read with what follows it
	size     int
	count    int
	shuffled bool // the tags are from the secret hash
}

// slot is the content of one slot.
type slot uint64

func slotOf(tag uint16, r Ref) slot { return slot(tag)<<32 | slot(r) }
func (s slot) ref() Ref             { return Ref(s) }
func (s slot) tag() uint16          { return uint16(s >> 32) }

func (p *part) at(i int) slot {
	return slot(binary.LittleEndian.Uint64(p.slots[i*slotSize:]) & (1<<48 - 1))
}

func (p *part) set(i int, s slot) {
	binary.LittleEndian.PutUint32(p.slots[i*slotSize:], uint32(s))
	binary.LittleEndian.PutUint16(p.slots[i*slotSize+4:], uint16(s>>32))
}

// hash returns the key's place, followed by 32 bits of the secret hash.
func (t *table) hash(key []byte) uint64 {
	return uint64(events.ScanPlace(key))<<32 | maphash.Bytes(t.seed, key)>>32
}

func (p *part) tag(hash uint64) uint16 {
	if p.shuffled {
		return uint16(hash)
	}
	return uint16(hash >> (32 + tagShift))
}

func (t *table) part(hash uint64) *part { return &t.parts[hash>>(64-tableBits)] }

// find returns the entry of key, or 0.
func (t *table) find(a *arena, key []byte, hash uint64) Ref {
	p := t.part(hash)
	if p.size == 0 {
		return 0
	}
	tag := p.tag(hash)
	for i := p.home(tag); ; i = p.next(i) {
		s := p.at(i)
		if s == 0 {
			return 0
		}
		if s.tag() == tag && string(entry(a.at(s.ref())).key()) == string(key) {
			return s.ref()
		}
	}
}

// Together is how many keys are best looked up at once.
const Together = 256

// likely sets refs[i] to the first entry with the tag of hashes[i], or to 0. It does not compare keys, so the caller
// must. It makes several passes so that cache misses overlap. The result sum has no meaning: it only keeps the compiler
// from dropping the loads of the last pass.
func (t *table) likely(a *arena, hashes []uint64, refs []Ref) (sum byte) {
	// The first pass only loads the home slots into the CPU cache, and the last one the keys. Like sum, the
	// first assignment to refs only keeps the load from being dropped.
	for i, hash := range hashes {
		if p := t.part(hash); p.size > 0 {
			refs[i] = p.at(p.home(p.tag(hash))).ref()
		}
	}
	for i, hash := range hashes {
		refs[i] = t.part(hash).likely(hash)
	}
	for _, r := range refs[:len(hashes)] {
		if r != 0 {
			key := entry(a.at(r)).key()
			sum += key[len(key)-1]
		}
	}
	return sum
}

func (p *part) likely(hash uint64) Ref {
	if p.size == 0 {
		return 0
	}
	tag := p.tag(hash)
	for i := p.home(tag); ; i = p.next(i) {
		if s := p.at(i); s == 0 || s.tag() == tag {
			return s.ref()
		}
	}
}

// add inserts an entry whose key is not there yet.
func (t *table) add(a *arena, hash uint64, r Ref) {
	p := t.part(hash)
	if p.count >= p.size*5/6 {
		p.grow()
		// Keys that arrive in the order of a scan collide only until the rest of the part has arrived. So each time a
		// shuffled part grows, try to make it ordered again.
		if p.shuffled {
			t.tryOrder(a, p)
		}
	}
	p.count++
	if p.put(slotOf(p.tag(hash), r)) > maxProbe && !p.shuffled {
		t.shuffle(a, p)
	}
}

func (t *table) shuffle(a *arena, p *part)  { t.retag(a, p, true) }
func (t *table) tryOrder(a *arena, p *part) { t.retag(a, p, false) }

// retag rebuilds a part as a shuffled or an ordered one. It gives up, and changes nothing, if an ordered part would
// have a probe longer than half of maxProbe. That margin keeps the next few keys from shuffling the part again.
func (t *table) retag(a *arena, p *part, shuffled bool) {
	fresh := part{slots: make([]byte, len(p.slots)), size: p.size, count: p.count, shuffled: shuffled}
	for i := range p.size {
		if r := p.at(i).ref(); r != 0 {
			tag := fresh.tag(t.hash(entry(a.at(r)).key()))
			if fresh.put(slotOf(tag, r)) > maxProbe/2 && !shuffled {
				return
			}
		}
	}
	*p = fresh
}

// window calls f with entries in no order: all whose places are in [from, last], and possibly others of that part. It
// chooses last so that there are about n of them.
func (t *table) window(from uint32, n int, f func(Ref)) (last uint32) {
	partIndex := from >> partShift
	p := &t.parts[partIndex]
	if p.shuffled || p.count <= n {
		p.each(f)
		return lastPlace(partIndex, maxTag)
	}

	// Tags are spread evenly, so a range of n/count of all tags holds about n entries.
	low := uint16(from >> tagShift) // the tag of from
	high := uint16(min(int(low)+(n<<tagBits)/p.count, maxTag))

	// An entry is in its home slot or after it, with no free slot in between. So read the home slots of the range, and
	// go on to the next free slot.
	i := p.home(low)
	homes := p.home(high) - p.home(low)
	for probed := 0; probed < p.size && (probed < homes || p.at(i) != 0); probed++ {
		if s := p.at(i); s != 0 && s.tag() >= low && s.tag() <= high {
			f(s.ref())
		}
		i = p.next(i)
	}
	return lastPlace(partIndex, high)
}

// lastPlace returns the highest place that has a given part and tag.
func lastPlace(partIndex uint32, tag uint16) uint32 {
	return partIndex<<partShift | uint32(tag)<<tagShift | (1<<tagShift - 1)
}

// remove takes out an entry that is there.
func (t *table) remove(hash uint64, r Ref) {
	p := t.part(hash)
	i := p.home(p.tag(hash))
	for p.at(i).ref() != r {
		i = p.next(i)
	}
	p.count--
	// Shift back the entries that the gap would make unreachable.
	for j := p.next(i); p.at(j) != 0; j = p.next(j) {
		if home := p.home(p.at(j).tag()); p.distance(home, j) >= p.distance(i, j) {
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

func (p *part) home(tag uint16) int { return int(uint64(tag) * uint64(p.size) >> tagBits) }

func (p *part) next(i int) int {
	if i+1 < p.size {
		return i + 1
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

// put fills the first free slot from the home of s on, and returns how many it has passed.
func (p *part) put(s slot) (probed int) {
	i := p.home(s.tag())
	for ; p.at(i) != 0; probed++ {
		i = p.next(i)
	}
	p.set(i, s)
	return probed
}

// grow enlarges the part by a quarter, rounded up to the allocator's size class.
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
