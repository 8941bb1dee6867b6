package cli

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// minGarbage is how many bytes of garbage may be there before it is collected: a put at three copies then
	// costs an eighth less, and a load takes a seventh less time, than with what Go allows small programs.
	minGarbage = 16 << 20
	// maxBusyHeap is how large a heap may become to be collected no more often than each collectEvery. Long values fill
	// garbageRoom in a few milliseconds: a fifth of the processor time of their gets was for collections.
	maxBusyHeap   = 64 << 20
	minGCInterval = 100 * time.Millisecond
	// minHeap is what Go takes a smaller heap for when it applies a share.
	minHeap = 4 << 20
)

// gcCycle is when the last garbage was collected, and how many bytes had been allocated until then.
type gcCycle struct {
	at        time.Time
	allocated uint64
}

// tuneGC says how much garbage may be there, now and after each collection.
func tuneGC(last gcCycle) {
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(heap)
	live, scanned, now := heap[0].Value.Uint64(), heap[1].Value.Uint64(), heap[2].Value.Uint64()
	added := max(now, live) - live // since the collection: who knows whether it lives
	this := gcCycle{time.Now(), heap[3].Value.Uint64()}
	debug.SetGCPercent(gcPercent(live, max(scanned, added)-added, this.projectedAlloc(last)))
	runtime.AddCleanup(new([64]byte), tuneGC, this) // which the next collection finds
}

// projectedAlloc is how many bytes are allocated in collectEvery, if it goes on as since the last collection.
func (c gcCycle) projectedAlloc(last gcCycle) uint64 {
	took := max(c.at.Sub(last.at), time.Microsecond)
	return uint64(float64(c.allocated-last.allocated) * float64(minGCInterval) / float64(took))
}

// gcPercent is the share of garbage, in per cent, beside so many bytes that live, when so many are allocated soon. A
// collection costs what it has to scan, and there may be as much garbage as that. Most of a large index is not scanned:
// a quarter of it is enough.
func gcPercent(live, scanned, soon uint64) int {
	room := max(minGarbage, scanned, live/4, min(soon, maxBusyHeap-min(live, maxBusyHeap)))
	return int(room * 100 / max(live, minHeap))
}
