package client

import (
	"context"
	"errors"
	"sync"

	"dht/nodes/feed"
)

// Limits of what is buffered for a slow watcher.
const (
	maxQueuedChanges = 16_384
	maxQueuedBytes   = 64 << 20
)

// watchQueue buffers what an iterator has yet to yield. It is safe for concurrent use.
type watchQueue struct {
	filled, drained chan struct{} // signaled when an item was added, and when half of the space is free

	mu    sync.Mutex // guards the fields below
	items []watchItem
	start []watchItem // empty, and at the start of the memory of items
	bytes int
}

type watchItem struct {
	change Change
	err    error
}

func newWatchQueue() *watchQueue {
	return &watchQueue{filled: make(chan struct{}, 1), drained: make(chan struct{}, 1)}
}

// add queues a change, unless the queue is full.
func (q *watchQueue) add(c Change) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.items) >= maxQueuedChanges || q.bytes >= maxQueuedBytes {
		return false
	}
	grows := len(q.items) == cap(q.items)
	q.items, q.bytes = append(q.items, watchItem{change: c}), q.bytes+len(c.Key)+len(c.Value)
	if grows {
		q.start = q.items[:0]
	}
	signal(q.filled)
	return true
}

// mark queues a marker, even if the queue is full. That cannot go on for ever: a watch becomes current again only by
// adding the change that did not fit, or else the two markers cancel out.
func (q *watchQueue) mark(c Change) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if n := len(q.items); n >= maxQueuedChanges && q.items[n-2].change.Type == c.Type && q.items[n-1].change.Key == nil {
		q.items = q.items[:n-1]
		return
	}
	q.items = append(q.items, watchItem{change: c})
	signal(q.filled)
}

func (q *watchQueue) addOrDrop(c feed.Change) {
	if !q.add(changeOf(c)) {
		q.addLoss(feed.Loss{Changes: 1, Why: "the watcher is too slow"})
	}
}

// addLoss queues a loss, even if the queue is full. Consecutive losses are combined.
func (q *watchQueue) addLoss(l feed.Loss) {
	q.mu.Lock()
	defer q.mu.Unlock()
	var last *LostError
	if n := len(q.items); n > 0 && errors.As(q.items[n-1].err, &last) {
		if last.Events == 0 || l.Changes == 0 { // one of the numbers is unknown
			last.Events, l.Changes = 0, 0
		}
		last.Events, last.Why = last.Events+l.Changes, l.Why
		return
	}
	q.items = append(q.items, watchItem{err: &LostError{Events: l.Changes, Why: l.Why}})
	signal(q.filled)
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

func (q *watchQueue) pop() (item watchItem, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.items) == 0 {
		return item, false
	}
	item, q.items[0], q.items = q.items[0], watchItem{}, q.items[1:]
	if len(q.items) == 0 {
		q.items = q.start
	}
	q.bytes -= len(item.change.Key) + len(item.change.Value)
	if len(q.items) <= maxQueuedChanges/2 && q.bytes <= maxQueuedBytes/2 {
		signal(q.drained)
	}
	return item, true
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
