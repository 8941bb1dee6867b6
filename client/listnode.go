package client

import (
	"context"

	"dht/events"
	"dht/events/quorum"
)

// nodeLister lists the keys that one node stores, including those that it does not own.
type nodeLister struct {
	client *Client
	node   string
}

// each yields the keys with a prefix, page by page. A failure is yielded as an error, and ends this node's listing.
// each returns false if the caller must not go on to other nodes: yield has returned false, or ctx has canceled a
// request.
func (n nodeLister) each(ctx context.Context, prefix []byte, yield func(Key, error) bool) bool {
	r := events.Request{Prefix: prefix}
	for {
		keys, last, err := n.fetch(ctx, r)
		if err != nil {
			return yield(Key{}, err) && ctx.Err() == nil
		}

		for _, a := range keys {
			if !yield(Key{KeyInfo: infoOfKey(&a), Node: n.node}, nil) {
				return false
			}
			r.After = a.Key
		}

		switch {
		case last.More && len(keys) > 0: // request the next page
		case last.Code != "":
			return yield(Key{}, quorum.Refusal(last))
		default:
			return true
		}
	}
}

// fetch requests one page of keys. last is the final entry of the reply, which says whether more keys follow or holds
// an error.
func (n nodeLister) fetch(ctx context.Context, r events.Request) (keys []events.Answer, last events.Answer, err error) {
	err = n.client.requestNode(ctx, n.node, events.OpKeys, func(reply []byte) (ok bool) {
		keys, last, ok = parsePage(reply, n.node, r)
		return ok
	}, r)
	return keys, last, err
}

// page returns one page of the node's keys, and reports a failure as a fault.
func (n nodeLister) page(ctx context.Context, l Listing) (p Page) {
	list, last, err := n.fetch(ctx, events.Request{Prefix: l.Prefix, After: l.After, Limit: l.Limit, Contains: l.Contains})
	if err != nil {
		return Page{Faults: []Fault{{n.node, err}}}
	}

	for i := range list {
		p.Keys = append(p.Keys, Key{KeyInfo: infoOfKey(&list[i]), Node: n.node})
	}
	p.More = last.More
	if last.Code != "" {
		p.Faults = []Fault{{n.node, quorum.Refusal(last)}}
	}
	return p
}
