package web

import (
	"bytes"
	"context"
	"slices"
	"time"

	"dht/client"
	"dht/events"
)

const (
	// minBatch is the number of keys fetched at a time where subtrees are large, and most keys would be skipped.
	minBatch = 16
	// treeBudget ends a page early. Each large subtree costs a round trip, which is slow while a node is down.
	treeBudget = time.Second
)

// tree lists one level of the keys below prefix, like a directory. Keys that contain a delimiter after the prefix form
// a subtree, which is listed as one entry: with the delimiter "/", the keys a/1 and a/2 appear as a/.
type tree struct {
	prefix     []byte
	delimiters []string
	fetch      func(context.Context, client.Listing) (client.Page, error)
}

// subtreeOf returns key up to and including the first delimiter after the prefix, or nil if there is none.
func (t tree) subtreeOf(key []byte) []byte {
	rest, ok := bytes.CutPrefix(key, t.prefix)
	if !ok {
		return nil
	}

	// Each match shortens rest, so the delimiter that ends first wins.
	var subtree []byte
	for _, delimiter := range t.delimiters {
		if i := bytes.Index(rest, []byte(delimiter)); i >= 0 {
			rest = rest[:i+len(delimiter)]
			subtree = key[:len(t.prefix)+len(rest)]
		}
	}
	return subtree
}

// skip returns the position after which a listing continues once it has listed key. For a key in a subtree, that is the
// greatest possible key of the subtree: its prefix, padded with 0xff bytes to the maximum length. For any other key, it
// is the key itself.
func (t tree) skip(key []byte) []byte {
	subtree := t.subtreeOf(key)
	if subtree == nil {
		return key
	}
	return slices.Concat(subtree, bytes.Repeat([]byte{0xff}, max(0, events.MaxKey-len(subtree))))
}

// page returns up to l.Limit keys and subtrees. Its cost does not depend on the size of the subtrees, because after the
// first key of each it continues beyond that subtree.
func (t tree) page(ctx context.Context, l client.Listing) (page client.Page, subtrees [][]byte, err error) {
	limit := l.Limit
	deadline := time.Now().Add(treeBudget)
	for l.After = t.skip(l.After); ; {
		batch, err := t.fetch(ctx, l)
		if err != nil {
			return client.Page{}, nil, err
		}
		page.Faults = addFaults(page.Faults, batch.Faults)

		// used counts the keys of the batch up to the last one that became an entry of the page. The rest were fetched
		// in vain, because they lie in that entry's subtree.
		used := 0
		for i, k := range batch.Keys {
			// This key is in the subtree that was just listed.
			if bytes.Compare(k.Key, l.After) <= 0 {
				continue
			}
			if len(page.Keys)+len(subtrees) == limit {
				page.More = true
				return page, subtrees, nil
			}
			if subtree := t.subtreeOf(k.Key); subtree != nil {
				subtrees = append(subtrees, subtree)
			} else {
				page.Keys = append(page.Keys, k)
			}
			l.After = t.skip(k.Key)
			used = i + 1
		}

		// End the page if no keys remain, if the batch has brought no progress, or if the time is up.
		if !batch.More || used == 0 || time.Now().After(deadline) {
			page.More = batch.More
			return page, subtrees, nil
		}
		// Fetch about twice as many keys as were useful this time. So batches shrink where subtrees are large, and grow
		// where most keys become entries.
		l.Limit = min(maxPage, max(minBatch, 2*used))
	}
}

// addFaults appends to faults those of more whose nodes are not in faults yet.
func addFaults(faults, more []client.Fault) []client.Fault {
	for _, f := range more {
		if !slices.ContainsFunc(faults, func(known client.Fault) bool { return known.Node == f.Node }) {
			faults = append(faults, f)
		}
	}
	return faults
}
