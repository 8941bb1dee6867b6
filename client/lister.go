package client

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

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
		return nil, orEnded(caller, err)
	}
	return &lister{client: c, m: m, names: m.Names(nil), spare: placement.Spare(m.Copies())}, nil
}

// page is one page of the keys of all nodes.
func (l *lister) page(ctx context.Context, what Listing) ([]placement.Listed, bool) {
	list := l.ask(ctx, what)
	if l.stale {
		l.client.invalidateMap(l.m)
		if next, err := l.client.newLister(ctx); err == nil {
			*l = *next
			list = l.ask(ctx, what)
		}
	}
	if l.moving && len(l.faults) > 0 {
		l.spare = l.client.spareMeanwhile(ctx, l.m)
	}
	return list.Keys()
}

// ask asks every node for a page. While keys move to other nodes it does so twice: what one of them had passed on
// before it was asked, the other one has by the second time.
func (l *lister) ask(ctx context.Context, what Listing) *placement.Listing {
	list := placement.NewListing(l.m)
	for asked := 0; asked < len(l.names); { // some name others
		from := asked
		asked = len(l.names)
		l.askFrom(ctx, from, list, what)
	}
	if l.moving {
		l.askFrom(ctx, 0, list, what)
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

// askFrom asks all nodes from the one with that number on. Where the others are enough nobody waits long for the last
// ones.
func (l *lister) askFrom(ctx context.Context, from int, list *placement.Listing, what Listing) {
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
			p.keys, p.last, p.err = l.client.askPage(within, l.names[i], r)
			if p.err == nil && int(answered.Add(1)) == len(pages)-l.spare {
				time.AfterFunc(l.client.timeout/graceShare, leave)
			}
		})
	}
	wait.Wait()
	for i := range pages {
		if pages[i].err != nil && within.Err() != nil && ctx.Err() == nil {
			pages[i].err = fmt.Errorf("%w: %s did not answer", events.ErrOwnerOffline, l.names[i])
		}
		l.take(i, &pages[i], list)
	}
}

// nodePage is what one node has answered.
type nodePage struct {
	keys []events.Answer
	last events.Answer
	err  error
}

func (l *lister) take(node int, p *nodePage, list *placement.Listing) {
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

// spareMeanwhile is how many nodes can be done without while a change to map m is under way: some keys may have no more
// copies yet than they had before.
func (c *Client) spareMeanwhile(ctx context.Context, m *placement.Map) int {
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
