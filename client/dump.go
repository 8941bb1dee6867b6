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

// Item is a key with its value and metadata. [Client.Dump] and [Read] yield items, and [Client.LoadItems] and
// [Client.PutMany] store them, ignoring Version and Node. Its JSON encoding is one line of a dump.
type Item struct {
	Key     []byte
	Value   []byte
	Version events.Version
	Expires int64 // expiry time in Unix milliseconds; 0 means never
	Node    string

	ttl time.Duration // set if the file gave a TTL; Expires is then based on the local clock
}

// itemJSON is the JSON form of an Item.
type itemJSON struct {
	Key     *string        `json:"key,omitempty"`
	Key64   []byte         `json:"key64,omitempty"`
	Value   *string        `json:"value,omitempty"`
	Value64 []byte         `json:"value64,omitempty"`
	Expires int64          `json:"expires,omitempty"`
	Version events.Version `json:"version,omitzero"`
	Node    string         `json:"node,omitempty"`
}

// MarshalJSON encodes the item as one line of a dump. A key or value that is not valid UTF-8 is written in base64, in
// the field key64 or value64.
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

// UnmarshalJSON decodes one line of a dump. It rejects unknown and duplicate fields.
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

// Dump yields every key with prefix once, with the value that a get would return. If node is not empty, it yields
// everything that this node stores instead, including keys that it does not own.
//
// Errors are those of [Client.Keys], and [events.ErrCorrupt] for a key whose value cannot be read. The iteration
// continues after an error.
func (c *Client) Dump(ctx context.Context, node string, prefix []byte) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		d := dumper{client: c, ctx: ctx, skipRecheck: node != "", yield: yield}
		if node == "" {
			l, err := c.newLister(ctx)
			if err != nil {
				yield(Item{}, err)
				return
			}
			d.skipRecheck = l.m.Copies() > 1 // dumpPage fetches only keys on which enough owners agree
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

// dumper batches the keys listed by one node, and fetches their values.
type dumper struct {
	client       *Client
	ctx          context.Context
	skipRecheck  bool // yield a node's value even if another node may have a newer one
	yield        func(Item, error) bool
	batch        []Key
	requestBytes int   // size of the request for batch
	replyBytes   int64 // upper bound on the size of its reply
}

// add appends a key to the batch, or yields err. It returns false to end the dump.
func (d *dumper) add(k Key, err error) bool {
	requestBytes, answers := len(events.AppendRequests(nil, events.Request{Key: k.Key}))+sizeField, k.Bytes+maxAnswerHeader
	if len(d.batch) > 0 && (err != nil || k.Node != d.batch[0].Node || len(d.batch) == events.MaxEntries ||
		!d.fits(requestBytes, answers)) {
		if !d.flush() {
			return false
		}
	}
	if err != nil {
		return d.yield(Item{}, err)
	}
	d.batch, d.requestBytes, d.replyBytes = append(d.batch, k), d.requestBytes+requestBytes, d.replyBytes+answers
	return true
}

const (
	// maxDumpBytes limits the size of one reply, if the bus allows more.
	maxDumpBytes    = 256 << 10
	sizeField       = len(`,"size":0`) + 1
	maxAnswerHeader = 512
)

// fits reports whether the request and its reply still fit in a message with one more key.
func (d *dumper) fits(requestBytes int, answers int64) bool {
	limit := d.client.transport.MaxMessage()
	return d.requestBytes+requestBytes <= limit && d.replyBytes+answers <= int64(min(limit, maxDumpBytes))
}

// flush fetches and yields the values of the batch.
func (d *dumper) flush() bool {
	batch := d.batch
	d.batch, d.requestBytes, d.replyBytes = nil, 0, 0
	return len(batch) == 0 || d.fetch(batch)
}

// fetch requests and yields the values of batch. It falls back to single requests if the message is too large for the
// bus, or if values have grown since they were listed.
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

// yieldAnswer yields one key's value. It skips a key that has been deleted since it was listed.
func (d *dumper) yieldAnswer(k Key, a events.Answer) bool {
	switch {
	case a.Code == events.ErrBusy: // locked by a transaction, which a get waits for
		return d.getAndYield(k.Key)
	case a.Code != "":
		return d.yield(Item{}, fmt.Errorf("%q: %w", k.Key, quorum.Refusal(a)))
	case a.Status == events.StatusAbsent, a.Status == events.StatusDeleted, a.Status == events.StatusNotStored:
		return true
	case a.Status != events.StatusFound:
		return d.yield(Item{}, fmt.Errorf("%q: %w", k.Key, quorum.Refusal(a)))
	case !d.skipRecheck && (a.Owner == 0 || len(a.AlsoAsk) > 0): // another node may have a newer value
		return d.getAndYield(k.Key)
	}
	return d.yield(Item{Key: k.Key, Value: a.Value, Version: a.Version, Expires: a.Expires, Node: a.Node}, nil)
}

// fetchValues reads keys from the node that listed them. It returns one answer per key, or an error.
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

// dumpCluster dumps each key once. It reads from one owner if enough owners agree on the version, and with a regular
// get otherwise.
func (d *dumper) dumpCluster(l *lister, prefix []byte) {
	for listing, more := (Listing{Prefix: prefix, Limit: listPageSize}), true; more; {
		var keys []placement.Listed
		keys, more = l.page(d.ctx, listing)
		if more {
			listing.After = keys[len(keys)-1].Key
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

// dumpPage dumps keys, grouped by node. If too few nodes answer to settle disagreements, it dumps the keys as listed.
func (d *dumper) dumpPage(l *lister, keys []placement.Listed) bool {
	tooFew := l.missing() != nil
	var agreed []placement.Listed
	for _, k := range keys {
		if k.Agreed || tooFew {
			agreed = append(agreed, k)
		} else if !d.getAndYield(k.Key) {
			return false
		}
	}
	slices.SortStableFunc(agreed, func(a, b placement.Listed) int { return a.Nodes[0] - b.Nodes[0] })
	for _, k := range agreed {
		if !d.add(l.key(k), nil) {
			return false
		}
	}
	return d.flush()
}

// getAndYield yields the result of a regular get, unless the key does not exist.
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
	maxLoadWorkers = 64            // concurrent calls of PutMany
	maxLoadItems   = 4 * batchSize // items in flight or queued; few enough to be stored well within a timeout
	maxLoadBytes   = 2 << 20       // size of those items
)

// Load is like [Client.LoadItems], but returns only the number of items stored.
func (c *Client) Load(ctx context.Context, items iter.Seq2[Item, error], done func()) (put int, err error) {
	loaded, err := c.LoadItems(ctx, items, done)
	return loaded.Keys + loaded.Again, err
}

// Loaded counts the outcomes of [Client.LoadItems].
type Loaded struct {
	Keys  int // distinct keys stored
	Again int // items that replaced an earlier item with the same key
	Ended int // items skipped because they had already expired
}

// LoadItems stores items as new writes, many at a time. Items with the same key are stored in order, and expired items
// are skipped. It calls done, which must not be nil, after each stored item and never concurrently.
//
// LoadItems stops at the first error or when ctx is done, after waiting for the puts in flight. Items already stored
// remain. The error states how many more may or may not have been stored.
func (c *Client) LoadItems(ctx context.Context, items iter.Seq2[Item, error], done func()) (Loaded, error) {
	l := loader{client: c, pending: map[string]struct{}{}, done: done, seed: maphash.MakeSeed(),
		stored: map[uint64]struct{}{}}
	var err error
	l.changed.L = &l.mu
	for item, readErr := range items {
		err = readErr
		if err != nil {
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
		err = fmt.Errorf("%w; %d more may or may not have been stored", err, l.unknown)
	}
	return Loaded{Keys: len(l.stored), Again: l.put - len(l.stored), Ended: l.expired}, err
}

// loader stores items as soon as it can. Items that arrive while all workers are busy form the next batch.
type loader struct {
	client  *Client
	done    func()
	workers sync.WaitGroup
	seed    maphash.Seed
	expired int

	mu      sync.Mutex          // guards the fields below, and is held while done runs
	changed sync.Cond           // signaled when items are dequeued or stored
	pending map[string]struct{} // keys queued or in flight
	bytes   int                 // size of those keys and their values
	waiting []Item
	working int
	put     int
	stored  map[uint64]struct{} // hashes of the stored keys
	unknown int                 // number of puts with an unknown outcome
	failed  error
}

// add queues an item, after waiting for any earlier item with the same key and for space in the queue. It reports
// whether the load continues.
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

// work stores batches until the queue is empty.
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

// next dequeues all waiting items, unless the load has ended. It reuses the memory of last.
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

// record counts the outcome of one put. l.mu must be held.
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

// mayBePut reports whether a failed put may have been applied anyway.
func mayBePut(ctx context.Context, err error) bool {
	switch events.CodeOf(err) {
	case events.ErrUnknown, events.ErrInternal:
		return true
	}
	return ctx.Err() != nil
}
