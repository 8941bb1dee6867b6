package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"dht/client/internal/importer"
	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// Item is one line of a dump: a key with its value, and where it was.
type Item struct {
	Key     []byte
	Value   []byte
	Version events.Version
	Expires int64 // unix milliseconds; 0 is never
	Node    string

	ttl time.Duration // from the file, where that has no date: Expires then rests on this machine's clock
}

// itemJSON is an Item as it is written: bytes that are not UTF-8 stand as
// base64 under key64 and value64.
type itemJSON struct {
	Key     *string        `json:"key,omitempty"`
	Key64   []byte         `json:"key64,omitempty"`
	Value   *string        `json:"value,omitempty"`
	Value64 []byte         `json:"value64,omitempty"`
	Expires int64          `json:"expires,omitempty"`
	Version events.Version `json:"version,omitzero"`
	Node    string         `json:"node,omitempty"`
}

// MarshalJSON writes one line of a dump.
func (i Item) MarshalJSON() ([]byte, error) {
	out := itemJSON{Expires: i.Expires, Version: i.Version, Node: i.Node}
	out.Key, out.Key64 = textOrBytes(i.Key)
	out.Value, out.Value64 = textOrBytes(i.Value)
	return json.Marshal(out)
}

func textOrBytes(b []byte) (*string, []byte) {
	if !utf8.Valid(b) {
		return nil, b
	}
	text := string(b)
	return &text, nil
}

// UnmarshalJSON reads one line of a dump.
func (i *Item) UnmarshalJSON(b []byte) error {
	item, err := importer.ParseItem(b)
	if item != nil {
		*i = importedItem(item)
	}
	return err
}

func importedItem(i *importer.Item) Item {
	return Item{Key: i.Key, Value: i.Value, Version: i.Version, Expires: i.Expires, Node: i.Node, ttl: i.TTL}
}

// Dump yields every key with prefix, each once, as a get would find it. With a
// node named it yields all that this node keeps, misplaced copies included.
// Errors are those of [Client.Keys], and [events.ErrCorrupt] for a key whose
// value cannot be read; what follows is yielded all the same.
func (c *Client) Dump(ctx context.Context, node string, prefix []byte) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		d := dumper{client: c, ctx: ctx, skipRecheck: node != "", yield: yield}
		if node == "" {
			l, err := c.newLister(ctx)
			if err != nil {
				yield(Item{}, err)
				return
			}
			d.skipRecheck = l.m.Copies() > 1 // that it takes: enough owners agree
			d.dumpCluster(l, prefix)
			return
		}
		for k, err := range c.Keys(ctx, node, prefix) {
			if !d.add(k, err) {
				return
			}
		}
		d.flush()
	}
}

// dumper gathers the keys that one node listed until they are worth a message.
type dumper struct {
	client       *Client
	ctx          context.Context
	skipRecheck  bool // that a node has, rather than each key once
	yield        func(Item, error) bool
	batch        []Key
	requestBytes int   // bytes of the message that asks for the batch
	replyBytes   int64 // bytes of its answer, or more
}

// add adds a key, or passes an error on; false ends the dump.
func (d *dumper) add(k Key, err error) bool {
	asks, answers := len(events.AppendRequests(nil, events.Request{Key: k.Key}))+sizeField, k.Bytes+maxAnswerHeader
	if len(d.batch) > 0 && (err != nil || k.Node != d.batch[0].Node || len(d.batch) == events.MaxEntries ||
		!d.fits(asks, answers)) {
		if !d.flush() {
			return false
		}
	}
	if err != nil {
		return d.yield(Item{}, err)
	}
	d.batch, d.requestBytes, d.replyBytes = append(d.batch, k), d.requestBytes+asks, d.replyBytes+answers
	return true
}

const (
	// maxDumpBytes bounds the values asked for in one message, where the bus does not.
	maxDumpBytes    = 256 << 10
	sizeField       = len(`,"size":0`) + 1
	maxAnswerHeader = 512 // a bound on the head of an answer
)

// fits reports whether one key more lets the messages fit the bus.
func (d *dumper) fits(asks int, answers int64) bool {
	room := d.client.transport.MaxMessage()
	return d.requestBytes+asks <= room && d.replyBytes+answers <= int64(min(room, maxDumpBytes))
}

// flush asks for the values of the batch and yields them.
func (d *dumper) flush() bool {
	batch := d.batch
	d.batch, d.requestBytes, d.replyBytes = nil, 0, 0
	return len(batch) == 0 || d.fetch(batch)
}

// fetch asks for values and yields them; those of a message that is too large for
// the bus, or that have grown since they were listed, one at a time.
func (d *dumper) fetch(batch []Key) bool {
	answers, err := d.client.fetchValues(d.ctx, batch)
	if err != nil && !(errors.Is(err, events.ErrTooLarge) && len(batch) > 1) {
		return d.yield(Item{}, err)
	}
	for i := range batch {
		again := err != nil || answers[i].Code == events.ErrTooLarge && len(batch) > 1
		if again && !d.fetch(batch[i:i+1]) || !again && !d.yieldAnswer(batch[i], answers[i]) {
			return false
		}
	}
	return true
}

// yieldAnswer yields one key's value. A key that is gone by now is left out.
func (d *dumper) yieldAnswer(k Key, a events.Answer) bool {
	switch {
	case a.Code == events.ErrBusy: // a transaction has locked it: a get waits for that
		return d.getAndYield(k.Key)
	case a.Code != "":
		return d.yield(Item{}, fmt.Errorf("%q: %w", k.Key, quorum.Refusal(a)))
	case a.Status == events.StatusAbsent, a.Status == events.StatusDeleted, a.Status == events.StatusNotStored:
		return true
	case a.Status != events.StatusFound:
		return d.yield(Item{}, fmt.Errorf("%q: %w", k.Key, quorum.Refusal(a)))
	case !d.skipRecheck && (a.Owner == 0 || len(a.AlsoAsk) > 0): // somebody may know better
		return d.getAndYield(k.Key)
	}
	return d.yield(Item{Key: k.Key, Value: a.Value, Version: a.Version, Expires: a.Expires, Node: a.Node}, nil)
}

// fetchValues gets keys that one node listed: as many answers as keys, or an error.
func (c *Client) fetchValues(ctx context.Context, keys []Key) ([]events.Answer, error) {
	reqs := make([]events.Request, len(keys))
	for i, k := range keys {
		reqs[i].Key = k.Key
	}
	node := keys[0].Node
	var answers []events.Answer
	err := c.requestNode(ctx, node, events.OpGet, func(reply []byte) (ok bool) {
		answers, ok = parseAnswers(reply, node, events.OpGet, len(reqs))
		return ok
	}, reqs...)
	if err == nil && len(answers) != len(keys) {
		err = quorum.Refusal(answers[0])
	}
	return answers, err
}

// dumpCluster dumps keys that several nodes may have, each once: from an owner where enough agree, or
// as a get finds it where they do not.
func (d *dumper) dumpCluster(l *lister, prefix []byte) {
	for what, more := (Listing{Prefix: prefix, Limit: listPageSize}), true; more; {
		var keys []placement.Listed
		if keys, more = l.page(d.ctx, what); more {
			what.After = keys[len(keys)-1].Key
		}
		if !d.dumpPage(l, keys) {
			return
		}
	}
	for _, f := range l.missing() {
		if !d.yield(Item{}, f.Err) {
			return
		}
	}
}

// dumpPage dumps keys, node by node. Where too few answer to find out more, each as it is listed.
func (d *dumper) dumpPage(l *lister, keys []placement.Listed) bool {
	few := l.missing() != nil
	var some []placement.Listed
	for _, k := range keys {
		if k.Agreed || few {
			some = append(some, k)
		} else if !d.getAndYield(k.Key) {
			return false
		}
	}
	slices.SortStableFunc(some, func(a, b placement.Listed) int { return a.Nodes[0] - b.Nodes[0] })
	for _, k := range some {
		if !d.add(l.key(k), nil) {
			return false
		}
	}
	return d.flush()
}

// getAndYield yields what a get of one key finds, if anything.
func (d *dumper) getAndYield(key []byte) bool {
	r, err := d.client.Get(d.ctx, key)
	switch {
	case errors.Is(err, events.ErrNotFound):
		return true
	case err != nil:
		return d.yield(Item{}, err)
	}
	return d.yield(Item{Key: key, Value: r.Value, Version: r.Version, Expires: r.Expires, Node: r.Node}, nil)
}

const (
	maxLoadWorkers = 64            // calls of PutMany that a load has under way, at most
	maxLoadItems   = 4 * batchSize // items in them, and that wait for one: all are to be stored well within a timeout
	maxLoadBytes   = 2 << 20       // bytes of those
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
	l := loader{client: c, pending: map[string]struct{}{}, done: done, seed: maphash.MakeSeed(), stored: map[uint64]struct{}{}}
	var err error
	l.changed.L = &l.mu
	for item, readErr := range items {
		if err = readErr; err != nil {
			break
		}
		if item.ttl > 0 {
			item.Expires = c.expiryNow(ctx).Add(item.ttl).UnixMilli()
		}
		if item.Expires != 0 && item.Expires <= c.expiryNow(ctx).UnixMilli() {
			l.expired++
		} else if !l.add(ctx, item) {
			break
		}
	}
	l.workers.Wait()
	switch {
	case ctx.Err() != nil:
		err = contextErr(ctx)
	case l.failed != nil:
		err = l.failed
	}
	if err != nil && l.unknown > 0 {
		err = fmt.Errorf("%w; %d more may be in or not", err, l.unknown)
	}
	return Loaded{Keys: len(l.stored), Again: l.put - len(l.stored), Ended: l.expired}, err
}

// loader puts what was read as soon as it can: what comes while others are under way goes together.
type loader struct {
	client  *Client
	done    func()
	workers sync.WaitGroup
	seed    maphash.Seed
	expired int // items

	mu      sync.Mutex          // guards what follows, and is held while done runs
	changed sync.Cond           // some were put
	pending map[string]struct{} // keys that are yet to be put
	bytes   int                 // of those, and their values
	waiting []Item
	working int
	put     int
	stored  map[uint64]struct{} // hashes of the keys that were put
	unknown int                 // what became of them
	failed  error
}

// add lets an item be put when the one of its key before it was, and there is room. It reports whether the load
// goes on.
func (l *loader) add(ctx context.Context, item Item) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		_, isBusy := l.pending[string(item.Key)]
		isFull := len(l.waiting) == batchSize || len(l.pending) >= maxLoadItems || l.bytes > maxLoadBytes
		if l.failed != nil || ctx.Err() != nil {
			return false
		}
		if !isBusy && !isFull {
			break
		}
		l.changed.Wait()
	}
	l.pending[string(item.Key)] = struct{}{}
	l.waiting = append(l.waiting, item)
	l.bytes += len(item.Key) + len(item.Value)
	if l.working < maxLoadWorkers {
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
			l.record(ctx, &items[i], results[i].Err)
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

// record counts what became of an item. mu must be held.
func (l *loader) record(ctx context.Context, item *Item, err error) {
	delete(l.pending, string(item.Key))
	l.bytes -= len(item.Key) + len(item.Value)
	if err == nil {
		l.put++
		l.stored[maphash.Bytes(l.seed, item.Key)] = struct{}{}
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
