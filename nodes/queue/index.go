package queue

import (
	"cmp"
	"container/heap"
	"math"
	"slices"

	"github.com/zeebo/xxh3"

	"dht/events"
)

// rank orders jobs: by the time since which they are due, and then by their writes.
type rank struct {
	Due     int64 // in Unix milliseconds
	Version events.Version
}

func (r rank) compare(other rank) int {
	return cmp.Or(cmp.Compare(r.Due, other.Due), r.Version.Compare(other.Version))
}

func (r rank) isBefore(other rank) bool { return r.compare(other) < 0 }

// unbounded follows the rank of every job.
var unbounded = rank{Due: math.MaxInt64}

const (
	// An index keeps a window of the first jobs: minWindow, or a share of a larger backlog. Each window takes a scan of
	// the whole backlog. With a fixed size, the cost of a job would therefore grow with the backlog.
	minWindow   = 16_384
	windowShare = 8

	maxIgnored = 100_000 // keys that are counted although they are no jobs
)

// index holds the first jobs of a prefix, in order. It is not safe for concurrent use.
//
// A scan of the prefix fills it, and a watch keeps it up to date. It may have jobs that are gone, which a claim
// finds out. But it lacks none before complete, unless the watch has lost changes.
type index struct {
	byKey map[string]*entry
	order entryHeap

	window   int  // the size to which it is trimmed, once it has twice as many
	horizon  rank // jobs from here on are left to a later scan
	complete rank // equals horizon, except during a scan
	scanned  int  // jobs that the latest scan has found

	ignored map[uint64]bool // by the hashes of the keys that are no jobs: whether each is a parked one
}

type entry struct {
	rank
	key      string
	position int // in the heap
}

func newIndex() *index {
	return &index{byKey: map[string]*entry{}, window: minWindow, ignored: map[uint64]bool{}}
}

// put records that key is a job, unless the index knows that version of it, or a newer one.
func (x *index) put(key []byte, r rank) {
	if e := x.byKey[string(key)]; e != nil && e.Version.Compare(r.Version) >= 0 {
		return
	}
	x.remove(key)
	if !r.isBefore(x.horizon) {
		return
	}

	e := &entry{rank: r, key: string(key)}
	x.byKey[e.key] = e
	heap.Push(&x.order, e)
	if len(x.order) >= 2*x.window {
		x.trim()
	}
}

// ignore records that key is no job, unless the index knows a newer version of it.
func (x *index) ignore(key []byte, version events.Version, isParked bool) {
	if e := x.byKey[string(key)]; e != nil && e.Version.Compare(version) > 0 {
		return
	}
	x.remove(key)
	if len(x.ignored) < maxIgnored {
		x.ignored[xxh3.Hash(key)] = isParked
	}
}

// remove forgets key.
func (x *index) remove(key []byte) {
	delete(x.ignored, xxh3.Hash(key))
	if e := x.byKey[string(key)]; e != nil {
		heap.Remove(&x.order, e.position)
		delete(x.byKey, e.key)
	}
}

// trim drops the jobs beyond the window.
func (x *index) trim() {
	slices.SortFunc(x.order, func(a, b *entry) int { return a.compare(b.rank) }) // a sorted slice is a heap
	for i, e := range x.order {
		e.position = i
	}

	dropped := x.order[x.window:]
	if first := dropped[0].rank; first.isBefore(x.horizon) {
		x.horizon = first
	}
	if x.horizon.isBefore(x.complete) {
		x.complete = x.horizon
	}
	for _, e := range dropped {
		delete(x.byKey, e.key)
	}
	clear(dropped)
	x.order = x.order[:x.window]
}

// first returns the job that is due first, or nil if there is none, or if only a scan can tell which one that is.
func (x *index) first() *entry {
	if len(x.order) == 0 || !x.order[0].isBefore(x.complete) {
		return nil
	}
	return x.order[0]
}

// postpone moves e to a later time.
func (x *index) postpone(e *entry, due int64) {
	e.Due = due
	heap.Fix(&x.order, e.position)
}

// needsScan reports whether the window is running out. The rest of it keeps the workers busy during the scan.
func (x *index) needsScan() bool {
	return x.horizon != unbounded && (len(x.order) < x.window/4 || x.first() == nil)
}

// beginScan prepares for the puts of all jobs. Changes may come in between.
func (x *index) beginScan() {
	x.window = max(minWindow, x.scanned/windowShare)
	x.scanned = 0
	x.horizon = unbounded
	clear(x.ignored)
}

func (x *index) endScan() { x.complete = x.horizon }

// entryHeap implements [heap.Interface].
type entryHeap []*entry

func (h entryHeap) Len() int           { return len(h) }
func (h entryHeap) Less(i, k int) bool { return h[i].isBefore(h[k].rank) }

func (h entryHeap) Swap(i, k int) {
	h[i], h[k] = h[k], h[i]
	h[i].position = i
	h[k].position = k
}

func (h *entryHeap) Push(e any) {
	e.(*entry).position = len(*h)
	*h = append(*h, e.(*entry))
}

func (h *entryHeap) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return e
}
