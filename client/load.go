package client

import (
	"context"
	"fmt"
	"hash/maphash"
	"iter"
	"sync"

	"dht/events"
)

const (
	loadsAtOnce = 64             // calls of PutMany that a load has under way, at most
	maxLoaded   = 4 * manyAtOnce // items in them, and that wait for one: all are to be stored well within a timeout
	loadRoom    = 2 << 20        // bytes of those
)

// Load is [Client.LoadItems] for those who want to know how many items were put.
func (c *Client) Load(ctx context.Context, items iter.Seq2[Item, error], done func()) (put int, err error) {
	loaded, err := c.LoadItems(ctx, items, done)
	return loaded.Keys + loaded.Again, err
}

// Loaded is what became of items.
type Loaded struct {
	Keys  int // that were put
	Again int // items that were put in the place of another one, for they have its key
	Ended int // items that had ended before, and were not put
}

// LoadItems puts every item anew, many at once, items of one key in their order.
// It calls done after each, from one goroutine at a time. The first error ends it,
// when those under way have had their answers, and so does ctx; whatever was put
// stays. The error says how many others may or may not have been put.
func (c *Client) LoadItems(ctx context.Context, items iter.Seq2[Item, error], done func()) (Loaded, error) {
	l := loader{client: c, busy: map[string]struct{}{}, done: done, seed: maphash.MakeSeed(), known: map[uint64]struct{}{}}
	var err error
	l.changed.L = &l.mu
	for item, readErr := range items {
		if err = readErr; err != nil {
			break
		}
		if item.ttl > 0 {
			item.Expires = c.date(ctx).Add(item.ttl).UnixMilli()
		}
		if item.Expires != 0 && item.Expires <= c.date(ctx).UnixMilli() {
			l.ended++
		} else if !l.add(ctx, item) {
			break
		}
	}
	l.workers.Wait()
	switch {
	case ctx.Err() != nil:
		err = ended(ctx)
	case l.failed != nil:
		err = l.failed
	}
	if err != nil && l.unknown > 0 {
		err = fmt.Errorf("%w; %d more may be in or not", err, l.unknown)
	}
	return Loaded{Keys: len(l.known), Again: l.put - len(l.known), Ended: l.ended}, err
}

// loader puts what was read as soon as it can: what comes while others are under way goes together.
type loader struct {
	client  *Client
	done    func()
	workers sync.WaitGroup
	seed    maphash.Seed
	ended   int // items

	mu      sync.Mutex          // guards what follows, and is held while done runs
	changed sync.Cond           // some were put
	busy    map[string]struct{} // keys that are yet to be put
	bytes   int                 // of those, and their values
	waiting []Item
	working int
	put     int
	known   map[uint64]struct{} // hashes of the keys that were put
	unknown int                 // what became of them
	failed  error
}

// add lets an item be put when the one of its key before it was, and there is room. It reports whether the load
// goes on.
func (l *loader) add(ctx context.Context, item Item) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		_, isBusy := l.busy[string(item.Key)]
		isFull := len(l.waiting) == manyAtOnce || len(l.busy) >= maxLoaded || l.bytes > loadRoom
		if l.failed != nil || ctx.Err() != nil {
			return false
		}
		if !isBusy && !isFull {
			break
		}
		l.changed.Wait()
	}
	l.busy[string(item.Key)] = struct{}{}
	l.waiting = append(l.waiting, item)
	l.bytes += len(item.Key) + len(item.Value)
	if l.working < loadsAtOnce {
		l.working++
		l.workers.Go(func() { l.work(ctx) })
	}
	return true
}

// work puts what waits, as long as there is something.
func (l *loader) work(ctx context.Context) {
	for items := l.next(ctx, nil); len(items) > 0; items = l.next(ctx, items) {
		results := l.client.PutMany(ctx, items)
		l.mu.Lock()
		for i := range results {
			l.note(ctx, &items[i], results[i].Err)
		}
		l.mu.Unlock()
		l.changed.Broadcast()
	}
}

// next takes what waits, unless the load has ended. The memory of the last ones is free again.
func (l *loader) next(ctx context.Context, last []Item) (items []Item) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failed == nil && ctx.Err() == nil {
		items = l.waiting
	}
	l.waiting = last[:0]
	if len(items) == 0 {
		l.working--
	}
	l.changed.Broadcast()
	return items
}

// note counts what became of an item. mu must be held.
func (l *loader) note(ctx context.Context, item *Item, err error) {
	delete(l.busy, string(item.Key))
	l.bytes -= len(item.Key) + len(item.Value)
	if err == nil {
		l.put++
		l.known[maphash.Bytes(l.seed, item.Key)] = struct{}{}
		l.done()
		return
	}
	if l.failed == nil {
		l.failed = fmt.Errorf("put %q: %w", item.Key, err)
	}
	if mayBePut(ctx, err) {
		l.unknown++
	}
}

// mayBePut reports whether a put that failed may have been carried out: nobody
// said what became of it.
func mayBePut(ctx context.Context, err error) bool {
	switch events.CodeOf(err) {
	case events.ErrUnknown, events.ErrInternal:
		return true
	}
	return ctx.Err() != nil
}
