package client

import (
	"context"
	"fmt"
	"iter"

	"dht/events"
	"dht/nodes/placement"
)

// Key describes one key in a listing.
type Key struct {
	events.KeyInfo
	Node  string   // a node that holds the key
	Nodes []string // in a listing of distinct keys, all holders: Node, the other owners, then the rest
}

// Keys yields the live keys with prefix that the named node stores, in byte order, including keys that it does not
// own. If node is empty, it does so for every node in map order. For a node that does not answer it yields
// [events.ErrOwnerOffline] and continues with the next.
//
// To list each key of the cluster once, use [Client.List].
func (c *Client) Keys(ctx context.Context, node string, prefix []byte) iter.Seq2[Key, error] {
	return func(yield func(Key, error) bool) {
		names, err := c.nodeNames(ctx, node)
		if err != nil {
			yield(Key{}, err)
			return
		}
		for _, name := range names {
			if !(nodeLister{c, name}).each(ctx, prefix, yield) {
				return
			}
		}
	}
}

// nodeNames returns node if it is in the map, or all nodes if node is empty.
func (c *Client) nodeNames(ctx context.Context, node string) ([]string, error) {
	m, err := c.Map(ctx)
	switch {
	case err != nil:
		return nil, err
	case node == "":
		return m.Names(nil), nil
	case m.Index(node) < 0:
		return nil, fmt.Errorf("%w: the cluster has no node %q", events.ErrBadRequest, node)
	}
	return []string{node}, nil
}

// List yields the live keys of the cluster that begin with prefix, in byte order. Each key appears once, with all
// nodes that hold it.
//
// The listing is complete if a majority of the owners of each possible key with prefix answer, even if the cluster
// changes meanwhile. Otherwise List yields the keys that it could find, followed by an [events.ErrOwnerOffline] for
// each needed node that did not answer.
//
// A key that only some of its owners hold is verified with a get. If that fails the key is listed, although it may
// have been deleted.
func (c *Client) List(ctx context.Context, prefix []byte) iter.Seq2[Key, error] {
	return func(yield func(Key, error) bool) {
		l, err := newLister(ctx, c, prefix)
		if err != nil {
			yield(Key{}, err)
			return
		}
		errs := l.eachPage(ctx, prefix, func(keys []placement.Listed) bool {
			for _, k := range l.dropDeleted(ctx, keys) {
				if !yield(l.key(k), nil) {
					return false
				}
			}
			return true
		})
		for _, err := range errs {
			if !yield(Key{}, err) {
				return
			}
		}
	}
}

// Listing selects the keys of a [Page].
type Listing struct {
	Node   string // list only this node; empty means all nodes
	Prefix []byte // list only keys with this prefix
	After  []byte // list only keys greater than this one
	Limit  int    // maximum number of entries; exceeded to keep the copies of the last key together
	Once   bool   // list each key once, as [Client.List] does; Node is ignored

	// Contains lets the nodes skip keys that do not match an [events.Search] for this text. The page may still have
	// some, so the caller must filter it.
	Contains string
}

// Page is one page of a listing.
type Page struct {
	Keys   []Key   // in byte order; one entry per holder, unless [Listing.Once] is set
	More   bool    // more keys follow; pass the last key as [Listing.After]
	Faults []Fault // the nodes whose keys may be missing
}

// Fault explains why a node's keys are missing from a [Page].
type Fault struct {
	Node string
	Err  error
}

// Page returns one page of keys, querying the nodes concurrently. A node that does not answer is reported in
// [Page.Faults]. If every queried node fails and there are no keys, Page returns the first fault as its error.
func (c *Client) Page(ctx context.Context, l Listing) (Page, error) {
	if l.Node != "" && !l.Once {
		if _, err := c.nodeNames(ctx, l.Node); err != nil {
			return Page{}, err
		}
		page := nodeLister{c, l.Node}.page(ctx, l)
		return checkPage(ctx, page, page.Faults, 1)
	}

	lister, err := newLister(ctx, c, l.Prefix)
	if err != nil {
		return Page{}, err
	}
	list := lister.copiesPage
	if l.Once {
		list = lister.distinctPage
	}
	page := list(ctx, l)
	return checkPage(ctx, page, lister.faults, len(lister.names))
}

// checkPage returns page, unless ctx is done, or it is empty because all of the given number of nodes have failed.
func checkPage(ctx context.Context, page Page, faults []Fault, nodes int) (Page, error) {
	if err := contextErr(ctx); err != nil {
		return Page{}, err
	}
	if len(faults) == nodes && len(page.Keys) == 0 {
		return Page{}, faults[0].Err
	}
	return page, nil
}
