package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// Put stores value under key. Errors: [events.ErrUnknown] when the owner did
// not answer (the put may have been applied; putting again is safe),
// [events.ErrOwnerOffline] when too few owners could be reached and nothing was done,
// [events.ErrUnreachable] when nothing was sent, [events.ErrTooLarge],
// [events.ErrBadRequest], and what the owner refused with.
func (c *Client) Put(ctx context.Context, key, value []byte, opts ...Option) (Result, error) {
	o := c.optionsOf(opts)
	return c.do(ctx, events.OpPut, events.Request{Key: key, Value: value}, &o)
}

// Get returns the value stored under key. Errors: [events.ErrNotFound] when the
// owner said so, [events.ErrOwnerOffline] when it did not answer,
// [events.ErrUnreachable], [events.ErrCorrupt].
func (c *Client) Get(ctx context.Context, key []byte, opts ...Option) (Result, error) {
	o := c.optionsOf(opts)
	return c.do(ctx, events.OpGet, events.Request{Key: key}, &o)
}

// Delete removes key; that nothing was there is no error, its status is absent.
// Errors are those of [Client.Put].
func (c *Client) Delete(ctx context.Context, key []byte, opts ...Option) (Result, error) {
	o := c.optionsOf(opts)
	return c.do(ctx, events.OpDelete, events.Request{Key: key}, &o)
}

// do brings a request to its end: it asks one node, which does that, or everybody.
func (c *Client) do(ctx context.Context, op events.Op, r events.Request, o *options) (Result, error) {
	o.deadline = c.deadline(ctx)
	if q := c.startDirect(ctx, op, r, o); q != nil {
		if result, err := q.finish(ctx, o); !errors.Is(err, errNoDirectRoute) {
			return result, err
		}
	}
	return c.doBroadcast(ctx, op, r, o)
}

// startDirect has a node bring r to its end. It returns nil where nobody can be asked that, and then nothing was sent.
func (c *Client) startDirect(ctx context.Context, op events.Op, r events.Request, o *options) *pending {
	if c.router == nil || o.allAnswers || ctx.Err() != nil || events.CheckKey(r.Key) != nil {
		return nil
	}
	m, _ := c.cachedMap()
	if m == nil {
		ctx, cancel := withDeadline(ctx, o.deadline)
		defer cancel()
		var err error
		if m, err = c.currentMap(ctx); err != nil {
			return nil // whoever asks everybody says so
		}
	}
	op = o.conditional(op, &r)
	now := time.Now()
	c.fillRequest(m, op, &r, o, now)
	r.Outcome = true
	q := c.newPending(m, op, &r, o.deadline)
	// What the bus does not carry is refused over TCP as well: a connection may not be there the next time.
	if len(q.entry) > c.transport.MaxMessage() || !q.send(now) {
		q.free()
		return nil
	}
	return q
}

// finish waits for the outcome. It may be [errNoDirectRoute].
func (q *pending) finish(ctx context.Context, o *options) (Result, error) {
	defer q.free()
	a, err := q.await(ctx)
	switch {
	case err == nil && a.Status == events.StatusNotStored: // a node of an earlier version has said what it has itself
		return Result{}, errNoDirectRoute
	case err != nil:
		return Result{Key: q.key, Status: events.StatusError}, withContextErr(ctx, err)
	}
	return q.client.directResult(q.op, a, q.key, q.m, o)
}

// directResult is what a node's final answer says.
func (c *Client) directResult(op events.Op, a *events.Answer, key []byte, m *placement.Map, o *options) (Result, error) {
	if a.Map != m.ID() && a.Map != (events.MapID{}) {
		c.invalidateMap(m)
	}
	result := Result{Key: key, Status: a.Status, Version: a.Version, Value: a.Value, Expires: a.Expires, Node: a.Node,
		Before: a.Before, owners: a.Owners, m: m}
	switch a.Status {
	case events.StatusFound:
		return result, nil
	case events.StatusStored, events.StatusDeleted, events.StatusAbsent, events.StatusUnchanged:
		if op == events.OpUpdate && o.conditionFailed(a.Status) {
			return conditionError(result)
		}
		if op != events.OpGet {
			return result, nil
		}
		result.Status = events.StatusError
		return result, events.ErrNotFound
	}
	result.Status = events.StatusError
	if a.Code == "" {
		return result, quorum.Refusal(*a)
	}
	return result, a.Err()
}

// Result is what became of a request for one key.
type Result struct {
	Key     []byte
	Status  events.Status  // stored, found, deleted, absent; error when there was an error
	Version events.Version // of what is stored now, as far as known
	Value   []byte         // get
	Expires int64          // get: unix milliseconds, 0 is never
	Node    string         // that the status rests on
	Before  events.Version // put, delete with a condition: of what stood until then; zero when nothing did

	owners  []string        // who has stored a write, where a node said so that knows them all
	answers []events.Answer // of every node; nil if only Node has answered
	m       *placement.Map
}

// Answers are those of every node in map order. Whoever had not answered when it was decided is silent.
func (r Result) Answers() []events.Answer {
	if r.m == nil {
		return r.answers
	}
	all := make([]events.Answer, r.m.Len())
	for i := range all {
		all[i] = events.Answer{Node: r.m.NodeName(i), Status: events.StatusSilent}
		if all[i].Node == r.Node {
			all[i] = r.answer(r.m)
		}
	}
	return all
}

// answer is what the only owner has said by map m.
func (r Result) answer(m *placement.Map) events.Answer {
	return events.Answer{Node: r.Node, Status: r.Status, Owner: 1, Map: m.ID(), Value: r.Value, Version: r.Version,
		Expires: r.Expires, Before: r.Before, Owners: r.owners}
}

// Create stores value under key if nothing stands there. Where something does, nothing is
// done: the error is [events.ErrRefused], the result's status unchanged, and its Before is
// the version that stands. It is [Client.Put] with [IfAbsent].
func (c *Client) Create(ctx context.Context, key, value []byte, opts ...Option) (Result, error) {
	return c.Put(ctx, key, value, append(opts[:len(opts):len(opts)], IfAbsent())...)
}

// Update stores value under key if what stands there has this version, which a Get or a
// write before has given. Where something else stands, nothing is done: the error is
// [events.ErrRefused], the result's status unchanged, and its Before is the version that
// stands, zero where nothing does. It is [Client.Put] with [IfVersion].
func (c *Client) Update(ctx context.Context, key, value []byte, version events.Version,
	opts ...Option) (Result, error) {
	return c.Put(ctx, key, value, append(opts[:len(opts):len(opts)], IfVersion(version))...)
}

// Add adds n, which may be negative, to the number that stands under key, and returns the
// sum; where nothing stands it begins at 0. An expiry stays. Of several who add at the same
// time each gets a sum of its own. Errors are those of [Client.Put], and
// [events.ErrNotNumber] where no number stands or the sum would be none. Where the outcome is
// unknown it may have been added: who adds again may count twice.
func (c *Client) Add(ctx context.Context, key []byte, n int64, opts ...Option) (sum int64, _ Result, err error) {
	r := events.Request{Key: key, Value: strconv.AppendInt(nil, n, 10), Update: events.UpdateAdd}
	o := c.optionsOf(opts)
	result, err := c.do(ctx, events.OpUpdate, r, &o)
	if err != nil {
		return 0, result, err
	}
	if sum, err = strconv.ParseInt(string(result.Value), 10, 64); err != nil {
		err = fmt.Errorf("%w: the sum is said to be %q", events.ErrInternal, result.Value)
	}
	return sum, result, err
}

// IfAbsent lets a write be done only if nothing stands under its key; and a delete
// only if there is nothing to do. With this and the other conditions a write is one
// atomic step, at every number of copies. Where the condition does not hold, the error is
// [events.ErrRefused], the result's status unchanged, and its Before says what stands. At
// copies = "every-match" a key with several owners is refused as well, and then the status
// is error.
func IfAbsent() Option { return func(o *options) { o.condition = events.IfAbsent } }

// IfPresent lets a write be done only if something stands under its key.
func IfPresent() Option { return func(o *options) { o.condition = events.IfPresent } }

// IfVersion lets a write be done only if what stands has version v.
func IfVersion(v events.Version) Option {
	return func(o *options) { o.condition, o.before = events.IfVersion, v }
}

// conditional makes a write with a condition the update that it is.
func (o options) conditional(op events.Op, r *events.Request) events.Op {
	if o.condition == "" || !op.Writes() {
		return op
	}
	r.If, r.Before = o.condition, o.before
	switch op {
	case events.OpPut:
		r.Update = events.UpdateSet
	case events.OpDelete:
		r.Update = events.UpdateDelete
	}
	return events.OpUpdate
}

// conditionFailed reports whether an update's status says that its condition did not hold.
func (o options) conditionFailed(s events.Status) bool {
	return s == events.StatusUnchanged || s == events.StatusAbsent && o.condition != events.IfAbsent
}

// conditionError is the result of an update whose condition did not hold, and the error
// that says so.
func conditionError(r Result) (Result, error) {
	r.Status = events.StatusUnchanged
	if r.Before.IsZero() {
		return r, fmt.Errorf("%w: nothing stands under this key", events.ErrRefused)
	}
	return r, fmt.Errorf("%w: version %s stands under this key", events.ErrRefused, r.Before)
}

// Each is what became of one of several keys.
type Each struct {
	Result
	Err error // as of the method for one key
}

// batchSize is how many keys are under way at the same time.
const batchSize = events.MaxEntries

// PutMany is [Client.Put] of many items at once, with a result for each, in their order. One that
// fails fails alone. Where a key is there twice, either value may stay.
func (c *Client) PutMany(ctx context.Context, items []Item, opts ...Option) []Each {
	reqs := make([]events.Request, len(items))
	for i := range items {
		reqs[i] = events.Request{Key: items[i].Key, Value: items[i].Value, Expires: items[i].Expires}
	}
	return c.doMany(ctx, events.OpPut, reqs, opts)
}

// GetMany is [Client.Get] of many keys at once, with a result for each, in their order.
func (c *Client) GetMany(ctx context.Context, keys [][]byte, opts ...Option) []Each {
	return c.doMany(ctx, events.OpGet, requestsFor(keys), opts)
}

// DeleteMany is [Client.Delete] of many keys at once, with a result for each, in their order.
func (c *Client) DeleteMany(ctx context.Context, keys [][]byte, opts ...Option) []Each {
	return c.doMany(ctx, events.OpDelete, requestsFor(keys), opts)
}

func requestsFor(keys [][]byte) []events.Request {
	reqs := make([]events.Request, len(keys))
	for i := range keys {
		reqs[i].Key = keys[i]
	}
	return reqs
}

func (c *Client) doMany(ctx context.Context, op events.Op, reqs []events.Request, opts []Option) []Each {
	results := make([]Each, len(reqs))
	for begin := 0; begin < len(reqs); begin += batchSize {
		end := min(begin+batchSize, len(reqs))
		c.doBatch(ctx, op, reqs[begin:end], results[begin:end], c.optionsOf(opts))
	}
	return results
}

// doBatch sends as many requests as may be under way at the same time, and then waits for each.
func (c *Client) doBatch(ctx context.Context, op events.Op, reqs []events.Request, results []Each, o options) {
	var others sync.WaitGroup
	defer others.Wait()
	o.deadline = c.deadline(ctx)
	sent := make([]*pending, len(reqs))
	each := make([]options, len(reqs))
	for i := range reqs {
		each[i] = o
		each[i].expires = cmp.Or(o.expires, reqs[i].Expires)
		if sent[i] = c.startDirect(ctx, op, reqs[i], &each[i]); sent[i] == nil {
			others.Go(func() { results[i].Result, results[i].Err = c.do(ctx, op, reqs[i], &each[i]) })
		}
	}
	end := func(i int) {
		if results[i].Result, results[i].Err = sent[i].finish(ctx, &each[i]); errors.Is(results[i].Err, errNoDirectRoute) {
			others.Go(func() { results[i].Result, results[i].Err = c.doBroadcast(ctx, op, reqs[i], &each[i]) })
		}
	}
	for i, q := range sent {
		switch {
		case q == nil:
		case q.answersPromptly(ctx):
			end(i)
		default: // it must not delay the requests behind it
			others.Go(func() { end(i) })
		}
	}
}
