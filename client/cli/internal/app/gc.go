package app

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

// By default Go collects garbage whenever the heap has doubled. That is too often for a small, busy heap, and wastes
// memory with a large index. This file sets the GC percentage anew after each collection; see [gcPercent]. That
// percentage is how much garbage may accumulate before the next collection, relative to the live heap. More garbage
// means fewer collections, so it trades memory for CPU time.

const (
	// minGarbage is how many bytes of garbage may always accumulate between collections. Compared with Go's default for
	// small heaps, a put with three copies costs an eighth less and a load takes a seventh less time.
	minGarbage = 16 << 20
	// A process that allocates quickly is "busy". Its heap may grow to maxBusyHeap in order to keep collections
	// minGCInterval apart. Without that, large values would use up minGarbage in a few milliseconds, and gets of such
	// values would spend a fifth of their CPU time in the collector.
	maxBusyHeap   = 64 << 20
	minGCInterval = 250 * time.Millisecond
	// minHeap is the heap size to which Go applies the GC percentage when the live heap is smaller.
	minHeap = 4 << 20
)

// maxBusyGarbage is the limit of [LimitGarbage], or 0. Like the collector, it belongs to the process.
var maxBusyGarbage atomic.Uint64

// TuneGC adapts the garbage collector to the heap from now on.
func TuneGC() { tuneGC(gcCycle{}) }

// LimitGarbage limits the additional garbage that a busy process may keep in order to collect less often. It does not
// lower the other allowances of [gcPercent]. 0 means no limit.
func LimitGarbage(bytes int64) { maxBusyGarbage.Store(uint64(bytes)) }

// gcCycle records the time of a collection and the total bytes allocated until then.
type gcCycle struct {
	at        time.Time
	allocated uint64
}

// tuneGC sets the GC percentage, and arranges to be called again after the next collection. last is the previous cycle.
func tuneGC(last gcCycle) {
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(heap)
	live := heap[0].Value.Uint64()
	scanned := heap[1].Value.Uint64()
	now := heap[2].Value.Uint64() // live objects, and all that were allocated since
	// scanned also includes the objects that were allocated since the collection, which may be garbage. added is their
	// size, and is subtracted from scanned below. In both subtractions, max prevents an unsigned underflow.
	added := max(now, live) - live

	this := gcCycle{time.Now(), heap[3].Value.Uint64()}
	debug.SetGCPercent(gcPercent(live, max(scanned, added)-added, this.projectedAlloc(last)))
	// The object is garbage at once, so its cleanup runs after the next collection.
	runtime.AddCleanup(new([64]byte), tuneGC, this)
}

// projectedAlloc returns the bytes that would be allocated in minGCInterval at the rate between last and c.
func (c gcCycle) projectedAlloc(last gcCycle) uint64 {
	took := max(c.at.Sub(last.at), time.Microsecond)
	return uint64(float64(c.allocated-last.allocated) * float64(minGCInterval) / float64(took))
}

// gcPercent returns the GC percentage for a heap of live bytes. scanned is the part of them that contains pointers, and
// soon is how many bytes the process is expected to allocate in the next minGCInterval. The garbage that the percentage
// allows is the largest of:
//
//   - minGarbage;
//   - scanned, because the cost of a collection is proportional to what it scans;
//   - a quarter of the live heap, which is enough for a large index, most of which is not scanned;
//   - soon, limited by [LimitGarbage] and by the space that the live heap leaves below maxBusyHeap.
func gcPercent(live, scanned, soon uint64) int {
	if limit := maxBusyGarbage.Load(); limit > 0 {
		soon = min(soon, limit)
	}
	limit := max(minGarbage, scanned, live/4, min(soon, maxBusyHeap-min(live, maxBusyHeap)))
	return int(limit * 100 / max(live, minHeap))
}
