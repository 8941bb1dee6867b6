package client

import (
	"context"
	"errors"
	"iter"

	"dht/events"
	"dht/nodes/placement"
)

// List lists the live keys of the whole cluster that begin with prefix, in byte order: each once, with all nodes that
// hold it. Nothing is missing as long as more than half of the owners of each key answer. Otherwise the last errors
// say who did not, as [events.ErrOwnerOffline]; what the others have is listed all the same. A key that only some of
// its owners hold is looked up. If that fails it is listed, though it may have been deleted.
func (c *Client) List(ctx context.Context, prefix []byte) iter.Seq2[Key, error] {
	return func(yield func(Key, error) bool) {
		l, err := c.newLister(ctx)
		for what, more := (Listing{Prefix: prefix, Limit: listPage}), err == nil; more; {
			var keys []placement.Listed
			if keys, more = l.page(ctx, what); more {
				what.After = keys[len(keys)-1].Key
			}
			for _, k := range l.certain(ctx, keys) {
				if !yield(l.key(k), nil) {
					return
				}
			}
			if err = ended(ctx); err != nil {
				break
			}
		}
		if err != nil {
			yield(Key{}, err)
			return
		}
		for _, fault := range l.missing() {
			if !yield(Key{}, fault.Err) {
				return
			}
		}
	}
}

// listPage is how many keys of each node are listed at once.
const listPage = 1000

// pageOnce is [Client.Page] of keys that are there once each.
func (c *Client) pageOnce(ctx context.Context, what Listing) (page Page, err error) {
	l, err := c.newLister(ctx)
	if err != nil {
		return Page{}, err
	}
	for page.More = true; page.More && len(page.Keys) == 0; { // some may be gone
		var keys []placement.Listed
		keys, page.More = l.page(ctx, what)
		if what.Limit > 0 && len(keys) > what.Limit {
			keys, page.More = keys[:what.Limit], true
		}
		if page.More {
			what.After = keys[len(keys)-1].Key
		}
		for _, k := range l.certain(ctx, keys) {
			page.Keys = append(page.Keys, l.key(k))
		}
		if err := ended(ctx); err != nil {
			return Page{}, err
		}
	}
	page.Faults = l.missing()
	if len(page.Keys) == 0 && len(l.faults) == len(l.names) {
		return Page{}, l.faults[0].Err
	}
	return page, nil
}

// certain leaves those of some keys out that are not there: an owner has missed that they were deleted. Where too few
// nodes answer to find that out they stay.
func (l *lister) certain(ctx context.Context, keys []placement.Listed) []placement.Listed {
	var doubtful []events.Request
	for _, k := range keys {
		if !k.Agreed {
			doubtful = append(doubtful, events.Request{Key: k.Key, Head: true})
		}
	}
	if len(doubtful) == 0 || l.missing() != nil {
		return keys
	}
	gone := map[string]bool{}
	for i, r := range l.client.many(ctx, events.OpGet, doubtful, nil) {
		gone[string(doubtful[i].Key)] = errors.Is(r.Err, events.ErrNotFound)
	}
	there := keys[:0]
	for _, k := range keys {
		if !gone[string(k.Key)] {
			there = append(there, k)
		}
	}
	return there
}

// key is what the library says of a key.
func (l *lister) key(k placement.Listed) Key {
	nodes := make([]string, len(k.Nodes))
	for i, n := range k.Nodes {
		nodes[i] = l.names[n]
	}
	return Key{KeyInfo: k.KeyInfo, Node: nodes[0], Nodes: nodes}
}
