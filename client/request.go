package client

import (
	"context"
	"errors"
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
	o.until = c.deadline(ctx)
	if q := c.begin(ctx, op, r, o); q != nil {
		if result, err := q.end(ctx, o); !errors.Is(err, errNoDirectRoute) {
			return result, err
		}
	}
	return c.askAll(ctx, op, r, o)
}

// begin has a node bring r to its end. It returns nil where nobody can be asked that, and then nothing was sent.
func (c *Client) begin(ctx context.Context, op events.Op, r events.Request, o *options) *pending {
	if c.router == nil || o.all || ctx.Err() != nil || events.CheckKey(r.Key) != nil {
		return nil
	}
	m, _ := c.known()
	if m == nil {
		ctx, cancel := within(ctx, o.until)
		defer cancel()
		var err error
		if m, err = c.currentMap(ctx); err != nil {
			return nil // whoever asks everybody says so
		}
	}
	op = o.conditional(op, &r)
	now := time.Now()
	c.complete(m, op, &r, o, now)
	r.Outcome = true
	q := c.newPending(m, op, &r, o.until)
	// What the bus does not carry is refused over TCP as well: a connection may not be there the next time.
	if len(q.entry) > c.transport.MaxMessage() || !q.send(now) {
		q.free()
		return nil
	}
	return q
}

// end waits for the outcome. It may be [errNoDirectRoute].
func (q *pending) end(ctx context.Context, o *options) (Result, error) {
	defer q.free()
	a, err := q.await(ctx)
	switch {
	case err == nil && a.Status == events.StatusNotStored: // a node of an earlier version has said what it has itself
		return Result{}, errNoDirectRoute
	case err != nil:
		return Result{Key: q.key, Status: events.StatusError}, orEnded(ctx, err)
	}
	return q.client.outcome(q.op, a, q.key, q.m, o)
}

// outcome is what a node's final answer says.
func (c *Client) outcome(op events.Op, a *events.Answer, key []byte, m *placement.Map, o *options) (Result, error) {
	if a.Map != m.ID() && a.Map != (events.MapID{}) {
		c.invalidateMap(m)
	}
	result := Result{Key: key, Status: a.Status, Version: a.Version, Value: a.Value, Expires: a.Expires, Node: a.Node,
		Before: a.Before, owners: a.Owners, by: m}
	switch a.Status {
	case events.StatusFound:
		return result, nil
	case events.StatusStored, events.StatusDeleted, events.StatusAbsent, events.StatusUnchanged:
		if op == events.OpUpdate && o.unmetBy(a.Status) {
			return unmet(result)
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
