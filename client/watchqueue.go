package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"dht/events"
	"dht/events/util/chans"
	"dht/nodes/feed"
)

// Limits of what is buffered for a slow watcher.
const (
	maxQueuedChanges = 16_384
	maxQueuedBytes   = 64 << 20
	maxQueuedAge     = 4 * time.Second // beyond which a watch with current values is behind
)

var errSlowWatcher = errors.New("the watcher is too slow")

// watchQueue buffers what an iterator has yet to yield. It is safe for concurrent use.
//
// A plain watch uses addOrDrop and addLoss: a change that does not fit is reported as lost.
//
// A watch with [WatchOptions.Current] uses combine and addMarker. A marker is an item that says whether the watch is
// current or behind. While old changes are waiting, the watcher is behind whatever the markers say, so pop postpones
// them. If the changes a and b have waited too long:
//
//	last marker yielded   queued          yielded next
//	behind                current  a  b   a  b  current
//	current               a  b            behind  a  b  current
type watchQueue struct {
	filled, drained chan struct{} // signaled when an item was added, and when half of the space is free
	clock           *events.Clock // for the IDs of markers
	maxBytes        int

	mu    sync.Mutex // guards the fields below
	items []watchItem
	start []watchItem // items[:0] at the start of its array, which shift reuses once the queue is empty
	bytes int         // of the keys and values in items

	// The remaining fields serve watches with current values. A position counts all items that were ever queued.
	head       int64            // position of items[0]
	queued     map[string]int64 // position of each key's change
	validFrom  int64            // markers before this position have been postponed
	lastMarker Change           // the last marker that was queued
	yielded    events.EventType // of the last marker that was taken
}

// watchItem is a change, a marker, or a loss in err.
type watchItem struct {
	change Change
	err    error
	since  time.Time // when combine first queued a change of the key
}

func (i *watchItem) isMarker() bool {
	return i.change.Type == events.EventCurrent || i.change.Type == events.EventBehind
}

func newWatchQueue(clock *events.Clock) *watchQueue {
	return &watchQueue{filled: make(chan struct{}, 1), drained: make(chan struct{}, 1), clock: clock,
		maxBytes: maxQueuedBytes, queued: map[string]int64{}}
}

// memory estimates the bytes that q holds. That includes the slots of items that have been taken, which q keeps for
// reuse.
func (q *watchQueue) memory() int64 {
	const itemOverhead = 250 // in items and queued
	q.mu.Lock()
	defer q.mu.Unlock()
	return int64(q.bytes + cap(q.start)*itemOverhead)
}

// tail returns the position of the next item to be queued.
func (q *watchQueue) tail() int64 { return q.head + int64(len(q.items)) }

// push appends an item, unless the queue is full. mu must be held.
func (q *watchQueue) push(item watchItem) bool {
	if len(q.items) >= maxQueuedChanges || q.bytes >= q.maxBytes {
		return false
	}

	q.appendItem(item)
	q.bytes += len(item.change.Key) + len(item.change.Value)
	chans.Signal(q.filled)
	return true
}

// appendItem is the only function that extends items, so that start follows them to a new array. mu must be held.
func (q *watchQueue) appendItem(item watchItem) {
	grows := len(q.items) == cap(q.items)
	q.items = append(q.items, item)
	if grows {
		q.start = q.items[:0]
	}
}

// addOrDrop queues a change, or a loss if the queue is full.
func (q *watchQueue) addOrDrop(c feed.Change) {
	q.mu.Lock()
	added := q.push(watchItem{change: changeOf(c)})
	q.mu.Unlock()
	if !added {
		q.addLoss(feed.Loss{Changes: 1, Why: errSlowWatcher.Error()})
	}
}

// addLoss queues a loss, even if the queue is full. Consecutive losses are combined.
func (q *watchQueue) addLoss(l feed.Loss) {
	q.mu.Lock()
	defer q.mu.Unlock()
	var last *LostError
	if n := len(q.items); n > 0 && errors.As(q.items[n-1].err, &last) {
		if last.Events == 0 || l.Changes == 0 { // one of the numbers is unknown
			last.Events = 0
			l.Changes = 0
		}
		last.Events += l.Changes
		last.Why = l.Why
		return
	}
	q.appendItem(watchItem{err: &LostError{Events: l.Changes, Why: l.Why}})
	chans.Signal(q.filled)
}

// combine queues c, and returns false if the queue is full. If a change of the same key is queued, c replaces it and
// takes its position, so that a key which changes all the time is still delivered.
func (q *watchQueue) combine(c Change) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if at, ok := q.queued[string(c.Key)]; ok && q.bytes < q.maxBytes {
		item := &q.items[at-q.head]
		q.bytes += len(c.Value) - len(item.change.Value)
		item.change = c
		return true
	}

	if !q.push(watchItem{change: c, since: time.Now()}) {
		return false
	}
	q.queued[string(c.Key)] = q.tail() - 1
	return true
}

// addMarker queues a marker, even if the queue is full.
func (q *watchQueue) addMarker(c Change) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lastMarker = c

	// A full queue takes no changes, so only alternating markers could make it grow. They cancel out instead: if it ends
	// in "current, behind" and c is "current", it ends in "current" afterwards.
	if len(q.items) >= maxQueuedChanges && q.undoesLastMarker(c) {
		q.items = q.items[:len(q.items)-1]
		return
	}

	q.appendItem(watchItem{change: c})
	chans.Signal(q.filled)
}

// undoesLastMarker reports whether the queue ends in two markers, of which the first is like c and is not postponed.
func (q *watchQueue) undoesLastMarker(c Change) bool {
	n := len(q.items)
	return q.items[n-1].isMarker() && q.items[n-2].change.Type == c.Type && q.tail()-2 >= q.validFrom
}

// take returns the next item, or false if the queue is empty and ctx is done.
func (q *watchQueue) take(ctx context.Context) (watchItem, bool) {
	for {
		if item, ok := q.pop(); ok {
			return item, true
		}
		select {
		case <-q.filled:
		case <-ctx.Done():
			return watchItem{}, false
		}
	}
}

// pop returns the next item to yield, or false if there is none.
func (q *watchQueue) pop() (item watchItem, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.items) > 0 {
		// The watcher was told that it is current, but it has become too slow.
		if q.yielded == events.EventCurrent && q.hasOldBacklog() {
			q.postponeMarkers()
			q.yielded = events.EventBehind
			return watchItem{change: Change{ID: q.clock.Next(), Type: events.EventBehind, Why: errSlowWatcher.Error()}}, true
		}

		postponed := q.head < q.validFrom // if the item is a marker
		item = q.shift()
		switch {
		case !item.isMarker():
			return item, true
		case postponed, item.change.Type == q.yielded:
			// Skip the marker, because it comes again later or is no news.
		case item.change.Type == events.EventCurrent && q.hasOldBacklog():
			// The watcher is not current while old changes follow this marker.
			q.postponeMarkers()
		default:
			q.yielded = item.change.Type
			return item, true
		}
	}
	return watchItem{}, false
}

// hasOldBacklog reports whether the next change has waited too long, and is not the last item.
func (q *watchQueue) hasOldBacklog() bool {
	return len(q.items) > 1 && !q.items[0].isMarker() && time.Since(q.items[0].since) > maxQueuedAge
}

// postponeMarkers invalidates the queued markers, and queues the latest one again. The invalid ones stay until
// pop skips them, because removing them would change the positions of the changes.
func (q *watchQueue) postponeMarkers() {
	q.validFrom = q.tail()
	q.lastMarker.ID = q.clock.Next()
	q.appendItem(watchItem{change: q.lastMarker})
}

// shift removes the first item.
func (q *watchQueue) shift() (item watchItem) {
	item = q.items[0]
	q.items[0] = watchItem{}
	q.items = q.items[1:]
	q.head++
	delete(q.queued, string(item.change.Key))
	if len(q.items) == 0 {
		q.items = q.start
	}

	q.bytes -= len(item.change.Key) + len(item.change.Value)
	if len(q.items) <= maxQueuedChanges/2 && q.bytes <= q.maxBytes/2 {
		chans.Signal(q.drained)
	}
	return item
}
