package client

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"dht/events"
)

// Each is what became of one of several keys.
type Each struct {
	Result
	Err error // as of the method for one key
}

// manyAtOnce is how many keys are under way at the same time.
const manyAtOnce = events.MaxEntries

// PutMany is [Client.Put] of many items at once, with a result for each, in their order. One that
// fails fails alone. Where a key is there twice, either value may stay.
func (c *Client) PutMany(ctx context.Context, items []Item, opts ...Option) []Each {
	reqs := make([]events.Request, len(items))
	for i := range items {
		reqs[i] = events.Request{Key: items[i].Key, Value: items[i].Value, Expires: items[i].Expires}
	}
	return c.many(ctx, events.OpPut, reqs, opts)
}

// GetMany is [Client.Get] of many keys at once, with a result for each, in their order.
func (c *Client) GetMany(ctx context.Context, keys [][]byte, opts ...Option) []Each {
	return c.many(ctx, events.OpGet, requestsFor(keys), opts)
}

// DeleteMany is [Client.Delete] of many keys at once, with a result for each, in their order.
func (c *Client) DeleteMany(ctx context.Context, keys [][]byte, opts ...Option) []Each {
	return c.many(ctx, events.OpDelete, requestsFor(keys), opts)
}

func requestsFor(keys [][]byte) []events.Request {
	reqs := make([]events.Request, len(keys))
	for i := range keys {
		reqs[i].Key = keys[i]
	}
	return reqs
}

func (c *Client) many(ctx context.Context, op events.Op, reqs []events.Request, opts []Option) []Each {
	results := make([]Each, len(reqs))
	for begin := 0; begin < len(reqs); begin += manyAtOnce {
		end := min(begin+manyAtOnce, len(reqs))
		c.some(ctx, op, reqs[begin:end], results[begin:end], c.optionsOf(opts))
	}
	return results
}

// some sends as many requests as may be under way at the same time, and then waits for each.
func (c *Client) some(ctx context.Context, op events.Op, reqs []events.Request, results []Each, o options) {
	var others sync.WaitGroup
	defer others.Wait()
	o.until = c.deadline(ctx)
	sent := make([]*pending, len(reqs))
	each := make([]options, len(reqs))
	for i := range reqs {
		each[i] = o
		each[i].expires = cmp.Or(o.expires, reqs[i].Expires)
		if sent[i] = c.begin(ctx, op, reqs[i], &each[i]); sent[i] == nil {
			others.Go(func() { results[i].Result, results[i].Err = c.do(ctx, op, reqs[i], &each[i]) })
		}
	}
	end := func(i int) {
		if results[i].Result, results[i].Err = sent[i].end(ctx, &each[i]); errors.Is(results[i].Err, errNoDirectRoute) {
			others.Go(func() { results[i].Result, results[i].Err = c.askAll(ctx, op, reqs[i], &each[i]) })
		}
	}
	for i, q := range sent {
		switch {
		case q == nil:
		case q.isPrompt(ctx):
			end(i)
		default: // it must not delay the requests behind it
			others.Go(func() { end(i) })
		}
	}
}
