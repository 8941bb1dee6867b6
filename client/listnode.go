package client

import (
	"bytes"
	"context"
	"slices"
	"sync"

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
	list, last, err := n.fetch(ctx, events.Request{Prefix: l.Prefix, After: l.After, Limit: l.Limit})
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

// combinedPage returns one page of the keys of the named nodes.
func combinedPage(ctx context.Context, c *Client, names []string, l Listing) Page {
	pages := make([]Page, len(names))
	var wait sync.WaitGroup
	for i, name := range names {
		wait.Go(func() { pages[i] = nodeLister{c, name}.page(ctx, l) })
	}
	wait.Wait()
	return combinePages(pages, l.Limit)
}

// combinePages combines the pages of several nodes. If a node has more keys, those beyond the last key of its page are
// unknown. The result therefore ends at the lowest such last key.
func combinePages(pages []Page, limit int) (combined Page) {
	// end is the last key to return, or nil to return all.
	var end []byte
	for _, p := range pages {
		combined.Keys = append(combined.Keys, p.Keys...)
		combined.Faults = append(combined.Faults, p.Faults...)
		if n := len(p.Keys); p.More && n > 0 && (end == nil || bytes.Compare(p.Keys[n-1].Key, end) < 0) {
			end = p.Keys[n-1].Key
		}
	}

	// The limit may end the page earlier. It cuts at a key, so that the copies of that key stay together.
	slices.SortStableFunc(combined.Keys, func(a, b Key) int { return bytes.Compare(a.Key, b.Key) })
	if n := len(combined.Keys); limit > 0 && n > limit && (end == nil ||
		bytes.Compare(combined.Keys[limit-1].Key, end) < 0) {
		end = combined.Keys[limit-1].Key
	}

	if end == nil {
		return combined
	}

	cut := slices.IndexFunc(combined.Keys, func(k Key) bool { return bytes.Compare(k.Key, end) > 0 })
	if cut >= 0 {
		combined.Keys = combined.Keys[:cut]
	}
	combined.More = cut >= 0 || slices.ContainsFunc(pages, func(p Page) bool { return p.More })
	return combined
}
