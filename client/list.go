package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sort"
	"sync"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// Key describes one key in a listing.
type Key struct {
	events.KeyInfo
	Node  string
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

// nodeLister lists the keys that one node stores, including those that it does not own.
type nodeLister struct {
	client *Client
	node   string
}

// each yields the keys with a prefix, page by page. It returns false to end the iteration.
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
		case last.More && len(keys) > 0:
		case last.Code != "":
			return yield(Key{}, quorum.Refusal(last))
		default:
			return true
		}
	}
}

// fetch requests one page of keys.
func (n nodeLister) fetch(ctx context.Context, r events.Request) (keys []events.Answer, last events.Answer, err error) {
	err = n.client.requestNode(ctx, n.node, events.OpKeys, func(reply []byte) (ok bool) {
		keys, last, ok = parsePage(reply, n.node, r)
		return ok
	}, r)
	return keys, last, err
}

// requestNode sends one message to a node, and waits for a reply that take accepts.
func (c *Client) requestNode(ctx context.Context, node string, op events.Op, take func(reply []byte) bool,
	reqs ...events.Request) error {
	caller := ctx
	deadline, _ := c.deadline(ctx)
	if !c.isUp(node) {
		deadline = earlier(deadline, time.Now().Add(c.links.HedgeDelay(node)))
	}
	ctx, w := c.startWait(ctx, deadline, c.patient)
	defer w.stop()
	answered := false
	text := events.AppendRequests(nil, reqs...)
	e := exchange{[]string{node}, len(text)}
	_, err := w.ask(ctx, node, idempotentMessage(op, text), e, func(reply []byte) bool {
		answered = take(reply)
		return answered
	})
	if err == nil && !answered {
		err = fmt.Errorf("%w: %s did not answer", events.ErrOwnerOffline, node)
	}
	return withContextErr(caller, err)
}

// List yields the live keys of the cluster that begin with prefix, in byte order. Each key appears once, with all
// nodes that hold it.
//
// The listing is complete if a majority of the owners of each possible key with prefix answer. Otherwise List yields
// the keys that it could find, followed by an [events.ErrOwnerOffline] for each needed node that did not answer.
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

// eachPage calls each with the pages of a listing until it returns false. Otherwise it returns why the listing is
// incomplete, if it is.
func (l *lister) eachPage(ctx context.Context, prefix []byte, each func([]placement.Listed) bool) []error {
	listing := Listing{Prefix: prefix, Limit: listPageSize}
	for more := true; more; {
		var keys []placement.Listed
		keys, more = l.page(ctx, listing)
		if more {
			listing.After = keys[len(keys)-1].Key
		}
		if !each(keys) {
			return nil
		}
		if err := contextErr(ctx); err != nil {
			return []error{err}
		}
	}
	var errs []error
	for _, fault := range l.missing() {
		errs = append(errs, fault.Err)
	}
	return errs
}

// listPageSize is the number of keys requested from each node at a time.
const listPageSize = 1000

// distinctPage implements [Client.Page] for [Listing.Once].
func (l *lister) distinctPage(ctx context.Context, listing Listing) (Page, error) {
	page := Page{More: true}
	for page.More && len(page.Keys) == 0 { // all keys of a page may have been deleted
		var keys []placement.Listed
		keys, page.More = l.page(ctx, listing)
		if listing.Limit > 0 && len(keys) > listing.Limit {
			keys = keys[:listing.Limit]
			page.More = true
		}
		if page.More {
			listing.After = keys[len(keys)-1].Key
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

// dropDeleted removes the keys that are listed only because an owner missed their deletion. It keeps them if too few
// nodes answer to tell.
func (l *lister) dropDeleted(ctx context.Context, keys []placement.Listed) []placement.Listed {
	var unverified []events.Request
	for _, k := range keys {
		if !k.Agreed {
			unverified = append(unverified, events.Request{Key: k.Key, Head: true})
		}
	}
	if len(unverified) == 0 || l.missing() != nil {
		return keys
	}
	gone := map[string]bool{}
	for i, r := range l.client.doMany(ctx, events.OpGet, unverified, nil) {
		gone[string(unverified[i].Key)] = errors.Is(r.Err, events.ErrNotFound)
	}
	live := keys[:0]
	for _, k := range keys {
		if !gone[string(k.Key)] {
			live = append(live, k)
		}
	}
	return live
}

// key converts k to a [Key].
func (l *lister) key(k placement.Listed) Key {
	nodes := make([]string, len(k.Nodes))
	for i, n := range k.Nodes {
		nodes[i] = l.names[n]
	}
	return Key{KeyInfo: k.KeyInfo, Node: nodes[0], Nodes: nodes}
}

// value returns the value of a key of the latest page, or nil if its node has not included it.
func (l *lister) value(k *placement.Listed) []byte {
	if a := l.entry(k.Nodes[0], k); a != nil && int64(len(a.Value)) == k.Bytes {
		return a.Value
	}
	return nil
}

// entry returns what a node has listed for k on the latest page, or nil if it lacks that version.
func (l *lister) entry(node int, k *placement.Listed) *events.Answer {
	page := l.pages[node]
	i := sort.Search(len(page), func(i int) bool { return bytes.Compare(page[i].Key, k.Key) >= 0 })
	if i < len(page) && bytes.Equal(page[i].Key, k.Key) && page[i].Version == k.Version {
		return &page[i]
	}
	return nil
}

// preferNearHolder moves a near holder of the listed version to the front, if the first one is far beyond it.
func (l *lister) preferNearHolder(k *placement.Listed) {
	for i := 1; i < len(k.Nodes) && l.m.Copies() > 1 && !l.moving; i++ {
		if other := k.Nodes[i]; l.client.isBeyond(l.names[k.Nodes[0]], l.names[other:other+1]) &&
			l.entry(other, k) != nil {
			k.Nodes[0], k.Nodes[i] = k.Nodes[i], k.Nodes[0]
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
	if l.Once {
		lister, err := newLister(ctx, c, l.Prefix)
		if err != nil {
			return Page{}, err
		}
		return lister.distinctPage(ctx, l)
	}
	names, err := c.nodeNames(ctx, l.Node)
	if err != nil {
		return Page{}, err
	}
	page := mergedPage(ctx, c, names, l)
	if err := contextErr(ctx); err != nil {
		return Page{}, err
	}
	if len(page.Faults) == len(names) && len(page.Keys) == 0 {
		return Page{}, page.Faults[0].Err
	}
	return page, nil
}

// mergedPage returns one page of the keys of the named nodes.
func mergedPage(ctx context.Context, c *Client, names []string, l Listing) Page {
	pages := make([]Page, len(names))
	var wait sync.WaitGroup
	for i, name := range names {
		wait.Go(func() { pages[i] = nodeLister{c, name}.page(ctx, l) })
	}
	wait.Wait()
	return mergePages(pages, l.Limit)
}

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

// mergePages merges the pages of several nodes. The result ends with the earliest last key of a page that has more,
// because that node's keys are unknown beyond it.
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

// lister pages through the keys of all nodes. It does not query a node again after it has failed.
type lister struct {
	client *Client
	m      *placement.Map
	names  []string // the nodes of the map in order, then others that may still hold keys
	faults []Fault  // at most one per node
	needs  placement.Needs
	moving bool     // keys are moving between nodes
	far    []string // far or unneeded nodes, which are not queried while all others answer and no keys move
	stale  bool     // some node holds a newer map

	inline bool                    // request short values too
	pages  map[int][]events.Answer // the latest page of each node
}

func newLister(ctx context.Context, c *Client, prefix []byte) (*lister, error) {
	m, err := c.Map(ctx)
	if err != nil {
		return nil, err
	}
	l := &lister{client: c, m: m, names: m.Names(nil), needs: m.Needs(prefix, []*placement.Map{}),
		pages: map[int][]events.Answer{}}
	l.far = slices.DeleteFunc(m.Names(nil), l.needs.Includes)
	return l, nil
}

// skipFarNodes leaves out the far nodes that the listing can do without. They are then missing among a key's holders.
func (l *lister) skipFarNodes() {
	up := l.client.nearest(slices.DeleteFunc(slices.Clone(l.names), l.skips))
	needed := sort.Search(len(up), func(n int) bool { return l.suffice(up[:n]) })
	for _, node := range up[needed:] {
		if l.client.isBeyond(node, up[:needed]) {
			l.far = append(l.far, node)
		}
	}
}

// suffice reports whether the keys of the given nodes make a complete listing.
func (l *lister) suffice(nodes []string) bool {
	given := make(map[string]bool, len(nodes))
	for _, node := range nodes {
		given[node] = true
	}
	return l.needs.Tolerates(slices.DeleteFunc(slices.Clone(l.names), func(node string) bool { return given[node] }))
}

// page returns one page of the keys of all nodes, and whether more follow.
func (l *lister) page(ctx context.Context, listing Listing) ([]placement.Listed, bool) {
	list := l.fetchAll(ctx, listing)
	if len(l.far) > 0 && (len(l.faults) > 0 || l.moving) {
		l.far = nil
		list = l.fetchAll(ctx, listing)
	}
	if l.stale {
		l.client.invalidateMap(l.m)
		if next, err := newLister(ctx, l.client, listing.Prefix); err == nil {
			next.inline = l.inline
			next.far = nil
			*l = *next
			list = l.fetchAll(ctx, listing)
		}
	}
	return list.Keys()
}

// fetchAll requests a page from every node. While keys are moving it makes two passes: a key that one node handed over
// before it was queried has reached the other node by the second pass.
func (l *lister) fetchAll(ctx context.Context, listing Listing) *placement.Listing {
	list := placement.NewListing(l.m)
	for queried := 0; queried < len(l.names); { // answers may add names
		from := queried
		queried = len(l.names)
		l.fetchFrom(ctx, from, list, listing)
	}
	if l.moving {
		l.fetchFrom(ctx, 0, list, listing)
	}
	for i, name := range l.names {
		if l.skips(name) {
			list.Miss(i)
		}
	}
	return list
}

// skips reports whether a node is not queried, because it is far or has failed.
func (l *lister) skips(node string) bool {
	return slices.Contains(l.far, node) || slices.ContainsFunc(l.faults, func(f Fault) bool { return f.Node == node })
}

// fetchFrom requests a page from the nodes with index from and above. Once enough have answered, the rest get only a
// grace period.
func (l *lister) fetchFrom(ctx context.Context, from int, list *placement.Listing, listing Listing) {
	r := events.Request{Prefix: listing.Prefix, After: listing.After, Limit: listing.Limit, Inline: l.inline}
	pages := make([]nodePage, len(l.names))
	within, cancel := context.WithCancel(ctx)
	defer cancel()
	var wait sync.WaitGroup
	var mu sync.Mutex // guards answered and grace
	var answered []string
	var grace *time.Timer
	for i := from; i < len(pages); i++ {
		if l.skips(l.names[i]) {
			continue
		}
		wait.Go(func() {
			p := &pages[i]
			p.keys, p.last, p.err = nodeLister{l.client, l.names[i]}.fetch(within, r)
			if p.err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			answered = append(answered, l.names[i])
			if grace == nil && l.suffice(answered) {
				grace = time.AfterFunc(l.client.timeoutFor(l.names...)/graceDivisor, cancel)
			}
		})
	}
	wait.Wait()
	wasMoving := l.moving
	for i := range pages {
		if pages[i].err != nil && within.Err() != nil && ctx.Err() == nil {
			pages[i].err = fmt.Errorf("%w: %s did not answer", events.ErrOwnerOffline, l.names[i])
		}
		l.addPage(i, &pages[i], list)
	}
	if l.moving && !wasMoving {
		earlier, _ := l.client.earlierMaps(ctx, l.m) // without them, every node is needed
		l.needs = l.m.Needs(listing.Prefix, earlier)
	}
}

// nodePage is one node's reply.
type nodePage struct {
	keys []events.Answer
	last events.Answer
	err  error
}

func (l *lister) addPage(node int, p *nodePage, list *placement.Listing) {
	if p.err != nil { // any keys are from a rejected reply
		l.faults = append(l.faults, Fault{l.names[node], p.err})
		return
	}
	if p.last.Code != "" { // the keys before the error are valid
		l.faults = append(l.faults, Fault{l.names[node], quorum.Refusal(p.last)})
	}
	keys := make([]events.KeyInfo, len(p.keys))
	for i := range p.keys {
		keys[i] = infoOfKey(&p.keys[i])
	}
	list.Add(node, keys, p.last.More)
	l.pages[node] = p.keys
	l.stale = l.stale || p.last.Map.Epoch > l.m.Epoch()
	lagging := p.last.Map.Epoch > 0 && p.last.Map.Epoch < l.m.Epoch() // it does not know of the move yet
	l.moving = l.moving || lagging || len(p.last.AlsoAsk) > 0
	for _, name := range p.last.AlsoAsk {
		if !slices.Contains(l.names, name) {
			l.names = append(l.names, name)
		}
	}
}

func infoOfKey(a *events.Answer) events.KeyInfo {
	return events.KeyInfo{Key: a.Key, Version: a.Version, Expires: a.Expires, Bytes: a.Bytes}
}

// missing returns the faults because of which keys may be missing, or nil.
func (l *lister) missing() (faults []Fault) {
	var down []string
	for _, f := range l.faults {
		down = append(down, f.Node)
	}
	for _, node := range l.needs.Blocking(down) {
		faults = append(faults, l.faults[slices.Index(down, node)])
	}
	return faults
}

// earlierMaps fetches the maps before m under which keys may still be stored. It returns nil if they are unknown.
func (c *Client) earlierMaps(ctx context.Context, m *placement.Map) ([]*placement.Map, error) {
	if m.Epoch() == 1 {
		return []*placement.Map{}, nil
	}
	d := c.newDiscovery()
	found := func() bool { return len(d.infos) > 0 && d.newest().Map.Epoch >= m.Epoch() }
	if err := c.discover(ctx, d, c.timeout, found); err != nil || !found() {
		return nil, err
	}
	return placement.ParseAll(d.newest().Earlier)
}
