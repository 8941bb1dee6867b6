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

// Put stores value under key, replacing the current value. The error wraps one of these codes, or the code with which
// the owner refused the request:
//   - [events.ErrUnknown]: the owner did not answer. The put may have been applied, and it is safe to repeat it.
//   - [events.ErrOwnerOffline]: too few owners are reachable. Nothing was changed.
//   - [events.ErrUnreachable]: the request could not be sent.
//   - [events.ErrLate]: the owner could not execute it in time. Nothing was changed.
//   - [events.ErrTooLarge] or [events.ErrBadRequest]: the key or the value is invalid.
func (c *Client) Put(ctx context.Context, key, value []byte, opts ...Option) (Result, error) {
	o := c.optionsOf(opts)
	return c.do(ctx, events.OpPut, events.Request{Key: key, Value: value}, &o)
}

// Get returns the current value of key, with its version and expiry time. The error wraps [events.ErrNotFound] if the
// key does not exist, [events.ErrOwnerOffline] if too few owners answered, [events.ErrUnreachable] if the request
// could not be sent, or [events.ErrCorrupt] if the stored value is damaged.
func (c *Client) Get(ctx context.Context, key []byte, opts ...Option) (Result, error) {
	o := c.optionsOf(opts)
	return c.do(ctx, events.OpGet, events.Request{Key: key}, &o)
}

// Delete removes key. If the key does not exist, the status is [events.StatusAbsent] and the error is nil. Errors are
// those of [Client.Put].
func (c *Client) Delete(ctx context.Context, key []byte, opts ...Option) (Result, error) {
	o := c.optionsOf(opts)
	return c.do(ctx, events.OpDelete, events.Request{Key: key}, &o)
}

// do executes a request through a single node if possible, and by broadcast otherwise.
func (c *Client) do(ctx context.Context, op events.Op, r events.Request, o *options) (result Result, err error) {
	o.deadline, o.explicit = c.deadline(ctx)
	err = errNoDirectRoute
	if q := c.startDirect(ctx, op, r, o); q != nil {
		result, err = q.finish(ctx, o)
	}
	if needsRecovery(err) {
		result, err = c.recoverFrom(ctx, op, r, o, Each{result, err})
	}
	c.mirrors.applyWrite(op, &r, o, &result)
	return result, err
}

// needsRecovery reports whether a direct attempt that has returned err is not the end of its request.
func needsRecovery(err error) bool {
	return errors.Is(err, errNoDirectRoute) || errors.Is(err, events.ErrLate) || errors.Is(err, events.ErrUnknown) ||
		errors.Is(err, events.ErrOwnerOffline)
}

// recoverFrom completes a request whose first direct attempt has failed.
func (c *Client) recoverFrom(ctx context.Context, op events.Op, r events.Request, o *options,
	last Each) (Result, error) {
	for errors.Is(last.Err, events.ErrLate) && time.Now().Before(o.deadline) && o.valid.mayResend() {
		last = c.resendDirect(ctx, op, r, o)
	}
	if errors.Is(last.Err, errNoDirectRoute) {
		o.valid.outlast = true
		last.Result, last.Err = c.doBroadcast(ctx, op, r, o)
	}
	if op.Writes() && o.coordinator == "" {
		o.coordinator = c.nextCoordinator(ctx, last, o)
		if o.coordinator != "" {
			return c.recoverFrom(ctx, op, r, o, c.resendDirect(ctx, op, r, o))
		}
	}
	c.outlastAttempts(ctx, &o.valid, last.Err)
	return last.Result, c.nameSlowDisk(last, o.m)
}

// resendDirect sends a request that has had no effect to one node, and waits for the outcome.
func (c *Client) resendDirect(ctx context.Context, op events.Op, r events.Request, o *options) Each {
	q := c.startDirect(ctx, op, r, o)
	if q == nil {
		return Each{Err: errNoDirectRoute}
	}
	result, err := q.finish(ctx, o)
	return Each{result, err}
}

// startDirect sends r to one node, which will complete it. If that is not possible, it sends nothing and returns nil.
func (c *Client) startDirect(ctx context.Context, op events.Op, r events.Request, o *options) *pending {
	if c.router == nil || o.allAnswers || o.mapErr != nil || ctx.Err() != nil || events.CheckKey(r.Key) != nil {
		return nil
	}
	m := c.routingMap(ctx, o)
	if m == nil {
		return nil // the broadcast path reports the error
	}
	op = o.conditional(op, &r)
	now := time.Now()
	c.fillRequest(m, op, &r, o, now)
	r.Outcome = true
	q := c.newPending(m, op, &r, o)
	if !q.send(now) {
		q.free()
		return nil
	}
	return q
}

// mapFor returns the map for a request. If that fails, it returns nil and sets o.mapErr.
func (c *Client) mapFor(ctx context.Context, o *options) *placement.Map {
	m, _ := c.cachedMap()
	if m == nil && o.mapErr == nil {
		ctx, cancel := withDeadline(ctx, o.deadline)
		defer cancel()
		m, o.mapErr = c.currentMap(ctx)
	}
	return m
}

// finish waits for the outcome and frees q. It returns [errNoDirectRoute] if the request must be broadcast instead.
func (q *pending) finish(ctx context.Context, o *options) (Result, error) {
	defer q.free()
	a, err := q.await(ctx)
	o.valid = q.valid
	switch {
	case err == nil && a.Status == events.StatusNotStored: // a node of an older release answered only for itself
		return Result{}, errNoDirectRoute
	case err != nil:
		return Result{Key: q.request.Key, Status: events.StatusError}, withContextErr(ctx, err)
	case a.MissedCutoff() && q.op.Writes():
		q.clock.Set(a.Clock, q.client.links.Clock.Now())
	}
	return q.client.directResult(q.op, a, q.request.Key, q.m, o)
}

// directResult converts a node's final answer to a result.
func (c *Client) directResult(op events.Op, a *events.Answer, key []byte, m *placement.Map,
	o *options) (Result, error) {
	if a.Map != m.ID() && a.Map != (events.MapID{}) {
		c.invalidateMap(m)
	}
	result := Result{Key: key, Status: a.Status, Version: a.Version, Value: a.Value, Expires: a.Expires, Node: a.Node,
		Before: a.Before, size: a.Bytes, owners: a.Owners, m: m}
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

// Result is the outcome of a request for one key.
type Result struct {
	Key     []byte
	Status  events.Status  // stored, found, deleted, absent, unchanged or error
	Version events.Version // version of the current value, if known
	Value   []byte         // value found by a get
	Expires int64          // expiry time found by a get, in Unix milliseconds; 0 means never
	Node    string         // the node whose answer determined Status
	Before  events.Version // version that a conditional write found; zero if the key did not exist

	size    int64           // of a value that was not requested
	owners  []string        // the nodes that stored a write, if its coordinator reported them
	answers []events.Answer // one per node; nil if only Node answered
	m       *placement.Map
}

// Answers returns one answer per node, in the order of the cluster map. A node that had not answered when the outcome
// was decided, or did not receive the request, has [events.StatusSilent].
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

// answer reconstructs the answer of the node that completed the request under map m.
func (r Result) answer(m *placement.Map) events.Answer {
	return events.Answer{Node: r.Node, Status: r.Status, Owner: 1, Map: m.ID(), Value: r.Value, Version: r.Version,
		Expires: r.Expires, Before: r.Before, Owners: r.owners}
}

// Create stores value under key only if the key does not exist. Otherwise it changes nothing and returns
// [events.ErrConditionFailed], with the status [events.StatusUnchanged] and the current version in [Result.Before]. It
// is shorthand for [Client.Put] with [IfAbsent].
func (c *Client) Create(ctx context.Context, key, value []byte, opts ...Option) (Result, error) {
	return c.Put(ctx, key, value, append(opts[:len(opts):len(opts)], IfAbsent())...)
}

// Update stores value under key only if the current value has the given version, as returned by an earlier get or
// write. Otherwise it changes nothing and returns [events.ErrConditionFailed], with the status [events.StatusUnchanged]
// and the current version in [Result.Before], which is zero if the key does not exist. It is shorthand for [Client.Put]
// with [IfVersion].
func (c *Client) Update(ctx context.Context, key, value []byte, version events.Version,
	opts ...Option) (Result, error) {
	return c.Put(ctx, key, value, append(opts[:len(opts):len(opts)], IfVersion(version))...)
}

// Add atomically adds n, which may be negative, to the decimal integer stored under key, and returns the sum. A
// missing key counts as 0. The expiry time is preserved.
//
// Errors are those of [Client.Put], and [events.ErrNotNumber] if the value is not an integer or the sum would
// overflow. After [events.ErrUnknown] the addition may have been applied, so repeating it may count twice.
func (c *Client) Add(ctx context.Context, key []byte, n int64, opts ...Option) (sum int64, _ Result, err error) {
	r := events.Request{Key: key, Value: strconv.AppendInt(nil, n, 10), Update: events.UpdateAdd}
	o := c.optionsOf(opts)
	result, err := c.do(ctx, events.OpUpdate, r, &o)
	if err != nil {
		return 0, result, err
	}
	if sum, err = strconv.ParseInt(string(result.Value), 10, 64); err != nil {
		err = fmt.Errorf("%w: the node returned %q as the sum", events.ErrInternal, result.Value)
	}
	return sum, result, err
}

// IfAbsent makes a write conditional on the key not existing. A delete with this condition never changes anything.
//
// With this and the other conditions, the check and the write are atomic at any number of copies. If the condition
// does not hold, the error is [events.ErrConditionFailed], the status is [events.StatusUnchanged], and [Result.Before]
// is the current version. With copies = "every-match", a conditional write to a key with several owners is refused too,
// with the status [events.StatusError].
func IfAbsent() Option { return func(o *options) { o.condition = events.IfAbsent } }

// IfPresent makes a write conditional on the key existing. See [IfAbsent] for how conditions fail.
func IfPresent() Option { return func(o *options) { o.condition = events.IfPresent } }

// IfVersion makes a write conditional on the current value having version v. See [IfAbsent] for how conditions fail.
func IfVersion(v events.Version) Option {
	return func(o *options) {
		o.condition = events.IfVersion
		o.before = v
	}
}

// conditional turns a put or delete with a condition into an update. It returns the operation to send.
func (o options) conditional(op events.Op, r *events.Request) events.Op {
	if o.condition == "" || !op.Writes() {
		return op
	}
	r.If = o.condition
	r.Before = o.before
	switch op {
	case events.OpPut:
		r.Update = events.UpdateSet
	case events.OpDelete:
		r.Update = events.UpdateDelete
	}
	return events.OpUpdate
}

// conditionFailed reports whether the status of an update means that its condition did not hold.
func (o options) conditionFailed(s events.Status) bool {
	missing := s == events.StatusAbsent && o.condition != events.IfAbsent
	return s == events.StatusUnchanged || missing
}

// conditionError returns the result and the error of an update whose condition did not hold.
func conditionError(r Result) (Result, error) {
	r.Status = events.StatusUnchanged
	if r.Before.IsZero() {
		return r, fmt.Errorf("%w: the key does not exist", events.ErrConditionFailed)
	}
	return r, fmt.Errorf("%w: the key exists, and its current version is %s", events.ErrConditionFailed, r.Before)
}

// Each is the outcome for one key of [Client.PutMany], [Client.GetMany] or [Client.DeleteMany].
type Each struct {
	Result
	Err error // the error that the single-key method would return
}

// batchSize is the number of keys that one call has in flight.
const batchSize = events.MaxEntries

// PutMany is like [Client.Put] for many items, which it sends concurrently. It returns one result per item, in order.
// The call is not atomic: each item succeeds or fails independently. If a key occurs twice, either value may win.
func (c *Client) PutMany(ctx context.Context, items []Item, opts ...Option) []Each {
	reqs := make([]events.Request, len(items))
	for i := range items {
		reqs[i] = events.Request{Key: items[i].Key, Value: items[i].Value, Expires: items[i].Expires}
	}
	return c.doMany(ctx, events.OpPut, reqs, opts)
}

// GetMany is like [Client.Get] for many keys, which it reads concurrently. It returns one result per key, in order.
// The values are not a consistent snapshot.
func (c *Client) GetMany(ctx context.Context, keys [][]byte, opts ...Option) []Each {
	return c.doMany(ctx, events.OpGet, requestsFor(keys), opts)
}

// DeleteMany is like [Client.Delete] for many keys, which it deletes concurrently. It returns one result per key, in
// order. The call is not atomic: each key succeeds or fails independently.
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
	o := c.optionsOf(opts)
	for i := range reqs {
		c.mirrors.applyWrite(op, &reqs[i], &o, &results[i].Result)
	}
	return results
}

// doBatch sends up to batchSize requests, and then waits for each.
func (c *Client) doBatch(ctx context.Context, op events.Op, reqs []events.Request, results []Each, o options) {
	var others sync.WaitGroup
	defer others.Wait()
	o.deadline, o.explicit = c.deadline(ctx)
	repeatable(&o)
	sent := make([]*pending, len(reqs))
	each := make([]options, len(reqs))
	for i := range reqs {
		each[i] = o
		each[i].expires = cmp.Or(o.expires, reqs[i].Expires)
		sent[i] = c.startDirect(ctx, op, reqs[i], &each[i])
		o.mapErr = each[i].mapErr // one attempt to fetch it is enough
		if sent[i] == nil {
			others.Go(func() { results[i].Result, results[i].Err = c.do(ctx, op, reqs[i], &each[i]) })
		}
	}
	end := func(i int) {
		results[i].Result, results[i].Err = sent[i].finish(ctx, &each[i])
		if needsRecovery(results[i].Err) {
			others.Go(func() { results[i].Result, results[i].Err = c.recoverFrom(ctx, op, reqs[i], &each[i], results[i]) })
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
