package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// Key is one key that a node keeps.
type Key struct {
	events.KeyInfo
	Node  string
	Nodes []string // all that have it, where each key is listed once: Node, the other owners, then others
}

// Keys lists the live keys with prefix that the node called node keeps, in byte
// order, misplaced ones included; of every node in map order when node is
// empty. A node that does not answer ends its part with
// [events.ErrOwnerOffline]; what the others have is listed all the same.
// [Client.List] lists each key of the cluster once.
func (c *Client) Keys(ctx context.Context, node string, prefix []byte) iter.Seq2[Key, error] {
	return func(yield func(Key, error) bool) {
		names, err := c.nodeNames(ctx, node)
		if err != nil {
			yield(Key{}, err)
			return
		}
		for _, name := range names {
			if !c.listNode(ctx, name, prefix, yield) {
				return
			}
		}
	}
}

// nodeNames is the node asked for, or all of them.
func (c *Client) nodeNames(ctx context.Context, node string) ([]string, error) {
	caller := ctx
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	m, err := c.currentMap(ctx)
	switch {
	case err != nil:
		return nil, withContextErr(caller, err)
	case node == "":
		return m.Names(nil), nil
	case m.Index(node) < 0:
		return nil, fmt.Errorf("%w: the cluster has no node %q", events.ErrBadRequest, node)
	}
	return []string{node}, nil
}

// listNode yields the keys of one node page by page; false ends everything.
func (c *Client) listNode(ctx context.Context, node string, prefix []byte, yield func(Key, error) bool) bool {
	r := events.Request{Prefix: prefix}
	for {
		keys, last, err := c.fetchPage(ctx, node, r)
		if err != nil {
			return yield(Key{}, err) && ctx.Err() == nil
		}
		for _, a := range keys {
			if !yield(Key{KeyInfo: infoOfKey(&a), Node: node}, nil) {
				return false
			}
			r.After = a.Key
		}
		switch {
		case last.More && len(keys) > 0:
		case last.Code != "":
			return yield(Key{}, quorum.Refusal(last))
		default:
			return true
		}
	}
}

// fetchPage asks one node for a page of what it lists.
func (c *Client) fetchPage(ctx context.Context, node string,
	r events.Request) (keys []events.Answer, last events.Answer, err error) {
	err = c.requestNode(ctx, node, events.OpKeys, func(reply []byte) (ok bool) {
		keys, last, ok = parsePage(reply, node, r)
		return ok
	}, r)
	return keys, last, err
}

// requestNode sends one message to one node and waits for the reply that take takes
// for its answer.
func (c *Client) requestNode(ctx context.Context, node string, op events.Op, take func(reply []byte) bool,
	reqs ...events.Request) error {
	caller, within := ctx, c.timeout
	if !c.isUp(node) {
		within = min(within, downNodeTimeout)
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	answered := false
	_, err := c.transport.Ask(ctx, node, idempotentMessage(op, events.AppendRequests(nil, reqs...)), func(reply []byte) bool {
		answered = take(reply)
		return answered
	})
	if err == nil && !answered {
		err = fmt.Errorf("%w: %s did not answer", events.ErrOwnerOffline, node)
	}
	return withContextErr(caller, err)
}

// List lists the live keys of the whole cluster that begin with prefix, in byte order: each once, with all nodes that
// hold it. Nothing is missing as long as more than half of the owners of each key answer. Otherwise the last errors
// say who did not, as [events.ErrOwnerOffline]; what the others have is listed all the same. A key that only some of
// its owners hold is looked up. If that fails it is listed, though it may have been deleted.
func (c *Client) List(ctx context.Context, prefix []byte) iter.Seq2[Key, error] {
	return func(yield func(Key, error) bool) {
		l, err := c.newLister(ctx)
		for what, more := (Listing{Prefix: prefix, Limit: listPageSize}), err == nil; more; {
			var keys []placement.Listed
			if keys, more = l.page(ctx, what); more {
				what.After = keys[len(keys)-1].Key
			}
			for _, k := range l.dropDeleted(ctx, keys) {
				if !yield(l.key(k), nil) {
					return
				}
			}
			if err = contextErr(ctx); err != nil {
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

// listPageSize is how many keys of each node are listed at once.
const listPageSize = 1000

// distinctPage is [Client.Page] of keys that are there once each.
func (c *Client) distinctPage(ctx context.Context, what Listing) (page Page, err error) {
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
		for _, k := range l.dropDeleted(ctx, keys) {
			page.Keys = append(page.Keys, l.key(k))
		}
		if err := contextErr(ctx); err != nil {
			return Page{}, err
		}
	}
	page.Faults = l.missing()
	if len(page.Keys) == 0 && len(l.faults) == len(l.names) {
		return Page{}, l.faults[0].Err
	}
	return page, nil
}

// dropDeleted leaves those of some keys out that are not there: an owner has missed that they were deleted. Where too few
// nodes answer to find that out they stay.
func (l *lister) dropDeleted(ctx context.Context, keys []placement.Listed) []placement.Listed {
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
	for i, r := range l.client.doMany(ctx, events.OpGet, doubtful, nil) {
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

// Listing says which keys to list.
type Listing struct {
	Node   string // that keeps them; empty: all nodes
	Prefix []byte // of the keys
	After  []byte // only keys behind this one
	Limit  int    // at most so many, but for a key that several nodes hold
	Once   bool   // each key of the cluster once, as [Client.List] does, whatever Node says
}

// Page is a part of a listing.
type Page struct {
	Keys   []Key   // in byte order; a key that several nodes hold is there once for each, unless Once was asked for
	More   bool    // behind the last one
	Faults []Fault // of nodes whose keys are not all there
}

// Fault is why a node's keys are missing.
type Fault struct {
	Node string
	Err  error
}

// Page lists one page of keys, of all nodes at once. A node that does not answer
// is a fault in the page; it is an error where that node alone is asked.
func (c *Client) Page(ctx context.Context, l Listing) (Page, error) {
	if l.Once {
		return c.distinctPage(ctx, l)
	}
	names, err := c.nodeNames(ctx, l.Node)
	if err != nil {
		return Page{}, err
	}
	page := c.mergedPage(ctx, names, l)
	if err := contextErr(ctx); err != nil {
		return Page{}, err
	}
	if len(page.Faults) == len(names) && len(page.Keys) == 0 {
		return Page{}, page.Faults[0].Err
	}
	return page, nil
}

// mergedPage is one page of the keys of some nodes.
func (c *Client) mergedPage(ctx context.Context, names []string, l Listing) Page {
	pages := make([]Page, len(names))
	var wait sync.WaitGroup
	for i, name := range names {
		wait.Go(func() { pages[i] = c.pageOfNode(ctx, name, l) })
	}
	wait.Wait()
	return mergePages(pages, l.Limit)
}

func (c *Client) pageOfNode(ctx context.Context, node string, l Listing) (p Page) {
	list, last, err := c.fetchPage(ctx, node, events.Request{Prefix: l.Prefix, After: l.After, Limit: l.Limit})
	if err != nil {
		return Page{Faults: []Fault{{node, err}}}
	}
	for i := range list {
		p.Keys = append(p.Keys, Key{KeyInfo: infoOfKey(&list[i]), Node: node})
	}
	p.More = last.More
	if last.Code != "" {
		p.Faults = []Fault{{node, quorum.Refusal(last)}}
	}
	return p
}

// mergePages makes one page of those of several nodes. It ends where the first of
// them ends that has more: behind it that node's keys are not known.
func mergePages(pages []Page, limit int) (merged Page) {
	var end []byte
	for _, p := range pages {
		merged.Keys = append(merged.Keys, p.Keys...)
		merged.Faults = append(merged.Faults, p.Faults...)
		if n := len(p.Keys); p.More && n > 0 && (end == nil || bytes.Compare(p.Keys[n-1].Key, end) < 0) {
			end = p.Keys[n-1].Key
		}
	}
	slices.SortStableFunc(merged.Keys, func(a, b Key) int { return bytes.Compare(a.Key, b.Key) })
	if n := len(merged.Keys); limit > 0 && n > limit && (end == nil ||
		bytes.Compare(merged.Keys[limit-1].Key, end) < 0) {
		end = merged.Keys[limit-1].Key
	}
	if end == nil {
		return merged
	}
	cut := slices.IndexFunc(merged.Keys, func(k Key) bool { return bytes.Compare(k.Key, end) > 0 })
	if cut >= 0 {
		merged.Keys = merged.Keys[:cut]
	}
	merged.More = cut >= 0 || slices.ContainsFunc(pages, func(p Page) bool { return p.More })
	return merged
}

// lister goes through the keys of all nodes page by page. Who does not answer is not asked again.
type lister struct {
	client *Client
	m      *placement.Map
	names  []string // of the nodes: first those of the map, in its order, then others that may still hold keys
	faults []Fault  // at most one of each node
	spare  int      // how many nodes can be done without
	moving bool     // keys are on their way to other nodes
	stale  bool     // some node holds a newer map
}

func (c *Client) newLister(ctx context.Context) (*lister, error) {
	caller := ctx
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	m, err := c.currentMap(ctx)
	if err != nil {
		return nil, withContextErr(caller, err)
	}
	return &lister{client: c, m: m, names: m.Names(nil), spare: placement.Spare(m.Copies())}, nil
}

// page is one page of the keys of all nodes.
func (l *lister) page(ctx context.Context, what Listing) ([]placement.Listed, bool) {
	list := l.fetchAll(ctx, what)
	if l.stale {
		l.client.invalidateMap(l.m)
		if next, err := l.client.newLister(ctx); err == nil {
			*l = *next
			list = l.fetchAll(ctx, what)
		}
	}
	if l.moving && len(l.faults) > 0 {
		l.spare = l.client.spareDuringMove(ctx, l.m)
	}
	return list.Keys()
}

// fetchAll asks every node for a page. While keys move to other nodes it does so twice: what one of them had passed on
// before it was asked, the other one has by the second time.
func (l *lister) fetchAll(ctx context.Context, what Listing) *placement.Listing {
	list := placement.NewListing(l.m)
	for asked := 0; asked < len(l.names); { // some name others
		from := asked
		asked = len(l.names)
		l.fetchFrom(ctx, from, list, what)
	}
	if l.moving {
		l.fetchFrom(ctx, 0, list, what)
	}
	for i, name := range l.names {
		if l.failed(name) {
			list.Miss(i)
		}
	}
	return list
}

func (l *lister) failed(node string) bool {
	return slices.ContainsFunc(l.faults, func(f Fault) bool { return f.Node == node })
}

// fetchFrom asks all nodes from the one with that number on. Where the others are enough nobody waits long for the last
// ones.
func (l *lister) fetchFrom(ctx context.Context, from int, list *placement.Listing, what Listing) {
	r := events.Request{Prefix: what.Prefix, After: what.After, Limit: what.Limit}
	pages := make([]nodePage, len(l.names))
	within, leave := context.WithCancel(ctx)
	defer leave()
	var wait sync.WaitGroup
	var answered atomic.Int32
	for i := from; i < len(pages); i++ {
		if l.failed(l.names[i]) {
			continue
		}
		wait.Go(func() {
			p := &pages[i]
			p.keys, p.last, p.err = l.client.fetchPage(within, l.names[i], r)
			if p.err == nil && int(answered.Add(1)) == len(pages)-l.spare {
				time.AfterFunc(l.client.timeout/graceDivisor, leave)
			}
		})
	}
	wait.Wait()
	for i := range pages {
		if pages[i].err != nil && within.Err() != nil && ctx.Err() == nil {
			pages[i].err = fmt.Errorf("%w: %s did not answer", events.ErrOwnerOffline, l.names[i])
		}
		l.addPage(i, &pages[i], list)
	}
}

// nodePage is what one node has answered.
type nodePage struct {
	keys []events.Answer
	last events.Answer
	err  error
}

func (l *lister) addPage(node int, p *nodePage, list *placement.Listing) {
	if p.err != nil { // whatever has come is not the node's
		l.faults = append(l.faults, Fault{l.names[node], p.err})
		return
	}
	if p.last.Code != "" { // the keys are those that are certain
		l.faults = append(l.faults, Fault{l.names[node], quorum.Refusal(p.last)})
	}
	keys := make([]events.KeyInfo, len(p.keys))
	for i := range p.keys {
		keys[i] = infoOfKey(&p.keys[i])
	}
	list.Add(node, keys, p.last.More)
	l.stale = l.stale || p.last.Map.Epoch > l.m.Epoch()
	l.moving = l.moving || len(p.last.AlsoAsk) > 0
	for _, name := range p.last.AlsoAsk {
		if !slices.Contains(l.names, name) {
			l.names = append(l.names, name)
		}
	}
}

func infoOfKey(a *events.Answer) events.KeyInfo {
	return events.KeyInfo{Key: a.Key, Version: a.Version, Expires: a.Expires, Bytes: a.Bytes}
}

// missing is why keys may be missing: nothing, as long as enough nodes answer.
func (l *lister) missing() []Fault {
	if len(l.faults) <= l.spare {
		return nil
	}
	return l.faults
}

// spareDuringMove is how many nodes can be done without while a change to map m is under way: some keys may have no more
// copies yet than they had before.
func (c *Client) spareDuringMove(ctx context.Context, m *placement.Map) int {
	d := c.newDiscovery()
	if err := c.discover(ctx, d, c.timeout, func() bool { return true }); err != nil || d.newest().Earlier == nil {
		return 0
	}
	least := placement.Spare(m.Copies())
	for _, earlier := range d.newest().Earlier {
		least = min(least, placement.Spare(earlier.Copies))
	}
	return least
}
