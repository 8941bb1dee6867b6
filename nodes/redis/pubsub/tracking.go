package pubsub

import (
	"bytes"
	"slices"
	"sync"

	"dht/events"
	"dht/nodes/tcp/resp"
)

// tracker is a subscriber that caches values.
type tracker struct {
	push     func([]byte)
	prefixes [][]byte // BCAST prefixes; nil: only keys that the client has read are tracked
}

// Track starts sending invalidations: for all keys with one of the prefixes, or if prefixes is nil, for the keys passed
// to [Subscriber.Read]. The hub must have a bus.
func (sub *Subscriber) Track(prefixes [][]byte) error {
	sub.Untrack()
	h, tr := sub.hub, &tracker{push: sub.push, prefixes: prefixes}
	h.changeMu.Lock()
	defer h.changeMu.Unlock()
	h.tracking.add(tr) // before the first change can arrive
	if err := h.changes.acquire(func() (func(), error) { return h.bus.Watch(h.notify) }); err != nil {
		h.tracking.remove(tr)
		return err
	}
	sub.tracker = tr
	return nil
}

// Untrack stops the invalidations.
func (sub *Subscriber) Untrack() {
	if sub.tracker == nil {
		return
	}
	h := sub.hub
	h.changeMu.Lock()
	defer h.changeMu.Unlock()
	h.tracking.remove(sub.tracker)
	h.changes.release()
	sub.tracker = nil
}

// Read records that a tracking subscriber is about to read key. The next change of key is sent to it.
func (sub *Subscriber) Read(key []byte) { sub.hub.tracking.recordRead(sub.tracker, key) }

// tracking records which clients have read which keys. It is safe for concurrent use.
type tracking struct {
	mu       sync.Mutex // guards the fields below
	readers  map[string][]*tracker
	trackers map[*tracker]bool
}

// maxTracked limits the number of tracked keys. Beyond it, arbitrary keys are invalidated and dropped.
const maxTracked = 1 << 20

func (t *tracking) add(tr *tracker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.trackers == nil {
		t.readers, t.trackers = map[string][]*tracker{}, map[*tracker]bool{}
	}
	t.trackers[tr] = true
}

// remove unregisters a client. Its reads are dropped lazily, when the keys change.
func (t *tracking) remove(tr *tracker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.trackers, tr)
	if len(t.trackers) == 0 {
		t.readers = map[string][]*tracker{}
	}
}

// recordRead records that a client is about to read key.
func (t *tracking) recordRead(tr *tracker, key []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	readers := t.readers[string(key)]
	if slices.Contains(readers, tr) {
		return
	}
	for old, readers := range t.readers {
		if len(t.readers) < maxTracked {
			break
		}
		t.invalidate(readers, []byte(old))
		delete(t.readers, old)
	}
	readers = slices.DeleteFunc(readers, func(other *tracker) bool { return !t.trackers[other] }) // drop stale entries
	t.readers[string(key)] = append(readers, tr)
}

// handleEvent sends the invalidations for a change. It does not deduplicate events: the copies of a key change one
// after another, and a client may have read an old copy in between.
func (t *tracking) handleEvent(e events.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.Type == events.EventLost || e.Lost > 0 { // any key may have changed
		for tr := range t.trackers {
			tr.invalidate(nil)
		}
		clear(t.readers)
	}
	if len(e.Key) == 0 {
		return
	}
	t.invalidate(t.readers[string(e.Key)], e.Key)
	delete(t.readers, string(e.Key))
	for tr := range t.trackers {
		if slices.ContainsFunc(tr.prefixes, func(prefix []byte) bool { return bytes.HasPrefix(e.Key, prefix) }) {
			tr.invalidate(e.Key)
		}
	}
}

// invalidate notifies the readers that are still registered. mu must be held.
func (t *tracking) invalidate(readers []*tracker, key []byte) {
	for _, tr := range readers {
		if t.trackers[tr] {
			tr.invalidate(key)
		}
	}
}

// invalidate sends an invalidation for key, or for all keys if key is nil.
func (t *tracker) invalidate(key []byte) {
	w := resp.Writer{Proto: 3}
	w.Push(2)
	w.Text("invalidate")
	if key == nil {
		w.Null()
	} else {
		w.Array(1)
		w.Bulk(key)
	}
	t.push(w.Buf)
}
