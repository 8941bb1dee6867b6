package client

import (
	"cmp"
	"context"
	"sync"

	"dht/events"
)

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
// The values are not a consistent snapshot; see [Client.GetTogether].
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

// doMany executes reqs in batches, and returns one result for each.
func (c *Client) doMany(ctx context.Context, op events.Op, reqs []events.Request, opts []Option) []Each {
	results := make([]Each, len(reqs))
	for begin := 0; begin < len(reqs); begin += batchSize {
		end := min(begin+batchSize, len(reqs))
		c.doBatch(ctx, op, reqs[begin:end], results[begin:end], c.optionsOf(opts))
	}

	// Show the successful writes in this client's mirrors; see [Mirror].
	o := c.optionsOf(opts)
	for i := range reqs {
		c.mirrors.applyWrite(op, &reqs[i], &o, &results[i].Result)
	}
	return results
}

// doBatch sends up to batchSize requests, and then waits for each. A request that goes directly to one node, and is
// answered promptly, needs no goroutine. Every other request continues on a goroutine of its own.
func (c *Client) doBatch(ctx context.Context, op events.Op, reqs []events.Request, results []Each, o options) {
	var others sync.WaitGroup // the goroutines of those requests
	defer others.Wait()

	o.deadline, o.explicit = c.deadline(ctx)
	// Report the outcome of a write as unknown only once the write can no longer be executed. Otherwise it might be
	// executed late, and overwrite the caller's next write.
	repeatable(&o)

	// Send each request to its node. Each has its own options, because they also hold its state.
	sent := make([]*pending, len(reqs))
	each := make([]options, len(reqs))
	for i := range reqs {
		each[i] = o
		each[i].expires = cmp.Or(o.expires, reqs[i].Expires)
		if each[i].check(reqs[i].Key) == nil { // otherwise do reports the error
			sent[i] = c.direct.start(ctx, op, reqs[i], &each[i])
		}
		o.mapErr = each[i].mapErr // if the map cannot be fetched, the remaining requests do not try again
		// A request that could not be sent directly takes the path of a single request.
		if sent[i] == nil {
			others.Go(func() { results[i].Result, results[i].Err = c.do(ctx, op, reqs[i], &each[i]) })
		}
	}

	// Collect the answers in order.
	end := func(i int) {
		results[i] = c.direct.finish(ctx, sent[i], &each[i])
		if needsFallback(results[i].Err) {
			others.Go(func() { results[i] = c.fallBack(ctx, op, reqs[i], &each[i], results[i]) })
		}
	}
	for i, q := range sent {
		switch {
		case q == nil: // it has a goroutine already
		case q.answersPromptly(ctx):
			end(i)
		default: // it must not delay the requests behind it
			others.Go(func() { end(i) })
		}
	}
}
