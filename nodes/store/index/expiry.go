package index

import (
	"bytes"
	"container/heap"
	"math"
	"time"

	"dht/events"
)

// Never is later than all times.
const Never = math.MaxInt64

// expiry holds the expiry times of entries, with a min-heap to find the earliest. A changed or removed time leaves its
// deadline in the heap. Such a deadline is stale, and pop skips it.
type expiry struct {
	times map[Ref]int64 // unix milliseconds
	heap  deadlines     // may hold stale deadlines; times is authoritative
}

type deadline struct {
	at  int64
	ref Ref
}

type deadlines []deadline

func (d deadlines) Len() int           { return len(d) }
func (d deadlines) Less(i, j int) bool { return d[i].at < d[j].at }
func (d deadlines) Swap(i, j int)      { d[i], d[j] = d[j], d[i] }
func (d *deadlines) Push(x any)        { *d = append(*d, x.(deadline)) }
func (d *deadlines) Pop() any {
	last := len(*d) - 1
	x := (*d)[last]
	*d = (*d)[:last]
	return x
}

// set records that r expires at at.
func (e *expiry) set(r Ref, at int64) {
	e.times[r] = at
	// Rebuilding only when about half of the heap is stale keeps the average cost per call constant.
	if len(e.heap) >= 2*len(e.times)+64 {
		e.rebuild()
		return
	}
	heap.Push(&e.heap, deadline{at, r})
}

// forget records that r no longer expires.
func (e *expiry) forget(r Ref) { delete(e.times, r) }

// rebuild drops stale deadlines, which bounds the heap when a key is overwritten repeatedly.
func (e *expiry) rebuild() {
	e.heap = e.heap[:0]
	for r, at := range e.times {
		e.heap = append(e.heap, deadline{at, r})
	}
	heap.Init(&e.heap)
}

// due reports whether the earliest deadline has passed. It may be stale, so that pop finds nothing.
func (e *expiry) due(now int64) bool { return e.next() <= now }

// next returns the earliest deadline, which may be stale, or Never.
func (e *expiry) next() int64 {
	if len(e.heap) == 0 {
		return Never
	}
	return e.heap[0].at
}

// pop returns an entry that has expired, or 0 if there is none. Its time stays in times, because the expired record
// still has it.
func (e *expiry) pop(now int64) Ref {
	for e.due(now) {
		d := heap.Pop(&e.heap).(deadline)
		if at, ok := e.times[d.ref]; ok && at == d.at {
			return d.ref
		}
	}
	return 0
}

// NextExpiry returns a lower bound on the next expiry time in unix milliseconds, or [Never].
func (x *Index) NextExpiry() int64 { return x.expiry.next() }

// Due reports whether [Index.Expire] may have work.
func (x *Index) Due(now time.Time) bool { return x.expiry.due(now.UnixMilli()) }

// Expire marks up to limit entries as expired, and returns an event for each.
func (x *Index) Expire(now time.Time, limit int) (gone []events.Event) {
	for range limit {
		r := x.expiry.pop(now.UnixMilli())
		if r == 0 {
			break
		}

		e := x.entry(r)
		gone = append(gone, events.Event{Type: events.EventExpire, Key: bytes.Clone(e.key()), Version: x.writing(r, e),
			Expires: x.expiry.times[r], Bytes: int64(e.valueSize())})

		// The entry stays in the index as an expired record. Take it out of the statistics while its state changes.
		x.account(e, -1)
		x.unlist(e)
		x.evict(e)
		x.account(e, 1)
	}
	return gone
}
