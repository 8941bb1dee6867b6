package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"dht/events"
	"dht/events/util/chans"
	"dht/nodes/placement"
)

// This file brings a [view] up to date with the cluster, at its start and after it may have missed changes. Such a
// comparison has three steps:
//
//  1. List the keys of the cluster with their versions.
//  2. Update the keys whose versions differ from the view's. Read those for which the listing does not say enough.
//  3. Read the keys that the view has and the listing lacks. Only a read that finds nothing counts as a delete.
//
// The change feed keeps updating the view meanwhile, so a result may be older than the view's entry. Normally the newer
// version wins. But restoring a node's data from a backup can take a key back to an older version, and the view must
// follow. So a comparison overrules an entry, even a newer one, that nothing has changed or confirmed since the
// comparison began. To tell those entries apart, each comparison has a number, view.round, which an entry gets whenever
// it is changed or confirmed.

// A batch of keys to fetch has at most fetchKeys keys, and about fetchBytes bytes of values.
const (
	fetchKeys  = 1024
	fetchBytes = 8 << 20
)

// mayOverrule marks the reads of a comparison; see [view.apply].
const mayOverrule = true

// differences are the keys of one page whose versions differ from the view's.
type differences struct {
	known   []Change         // the listing says all that is needed
	unknown []events.KeyInfo // they must be read
}

// compare runs one comparison. It goes on after an error, to deliver what it can. But it skips the last step unless the
// listing is complete, because only then does it show which keys may be gone.
func (v *view) compare(ctx context.Context) error {
	// A watch for one key reads it, because a listing would include every key that begins with it. Prefix holds the
	// view's own copy of that key.
	if len(v.o.Key) > 0 {
		return v.fetch(ctx, []events.KeyInfo{{Key: v.o.Prefix}}, mayOverrule)
	}

	// Values is the size of the longest value that the view wants, or 0 if it wants none. An empty view needs every
	// value, so it asks for them with the listing (inline). Any other view reads the values that it lacks, unless that
	// turns out to be too many and the cluster has many subscribers (Crowded); see listDifferences.
	v.mu.RLock()
	inline := len(v.entries) == 0 && v.o.Values > 0
	mayRelist := !inline && v.o.Values > 0 && v.backoff.Crowded()
	v.mu.RUnlock()

	// List the next pages while the keys of this one are read.
	pages := make(chan differences, 2)
	var listErrs []error
	var listing sync.WaitGroup
	listing.Go(func() {
		defer close(pages)
		listErrs = v.listDifferences(ctx, inline, mayRelist, pages)
	})

	var failure error
	for page := range pages {
		failure = cmp.Or(failure, v.applyAll(ctx, page.known, mayOverrule), v.fetch(ctx, page.unknown, mayOverrule))
	}
	listing.Wait()

	if len(listErrs) > 0 {
		return listErrs[0]
	}
	return cmp.Or(failure, v.fetch(ctx, v.unconfirmed(), mayOverrule))
}

// listDifferences sends the differences of each page of a listing to pages, and returns why the listing is incomplete,
// if it is. inline makes the listing include short values. mayRelist allows it to start over with inline set, if more
// than an eighth of a page would have to be read. When many subscribers lack many keys, such a listing costs far less
// than reading each key.
func (v *view) listDifferences(ctx context.Context, inline, mayRelist bool, pages chan<- differences) []error {
	l, err := newLister(ctx, v.client, v.o.Prefix)
	if err != nil {
		return []error{err}
	}
	l.inline = inline
	l.skipFarNodes()

	relist := false
	errs := l.eachPage(ctx, v.o.Prefix, func(keys []placement.Listed) bool {
		d := v.differences(l, keys)
		relist = mayRelist && len(d.unknown) > len(keys)/8
		if !relist {
			pages <- d
		}
		return !relist
	})

	if relist {
		return v.listDifferences(ctx, true, false, pages)
	}
	return errs
}

// differences compares one page of a listing with the view.
func (v *view) differences(l *lister, keys []placement.Listed) (d differences) {
	// The changes that are made up here need an event ID, like those from the feed.
	id := v.client.clock.Next()
	for i := range keys {
		k := &keys[i]
		// A listing has no tombstones, so a version that only a few owners list may belong to a key that the others
		// have deleted. A version is certain if a quorum of the owners have listed it (Agreed), and no keys are moving
		// after a change of the map. Any other key is read.
		certain := k.Agreed && !l.moving
		// An inline listing has brought the value anyway, so [view.apply] can confirm the key without a read.
		if certain && !l.inline && v.confirm(k.Key, k.Version) {
			continue
		}

		c := Change{ID: id, Type: events.EventPut, Key: k.Key, Node: l.names[k.Nodes[0]], Version: k.Version,
			Bytes: k.Bytes, Expires: k.Expires}
		if l.inline && k.Bytes <= int64(v.o.Values) {
			c.Value = l.value(k.Nodes[0], k)
		}
		// A key that a transaction has locked is listed as empty, so an empty value must be read too.
		if !certain || k.Bytes == 0 || lacksValue(&c, v.o.Values) {
			d.unknown = append(d.unknown, k.KeyInfo)
			continue
		}
		if d.known == nil {
			d.known = make([]Change, 0, len(keys)-i)
		}
		d.known = append(d.known, c)
	}
	return d
}

// confirm reports whether the view has this version of a key, or has received a newer one during this comparison. In
// the first case it records that the comparison has seen the entry.
func (v *view) confirm(key []byte, version events.Version) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	e, known := v.entries[string(key)]
	if known && e.version == version && !e.deleted {
		e.round = v.round
		v.entries[string(key)] = e
	}
	return known && e.round == v.round && !e.isOlderThan(version, false)
}

// unconfirmed returns the keys of the view that neither the listing nor the feed has shown during this comparison.
func (v *view) unconfirmed() (keys []events.KeyInfo) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	for key, e := range v.entries {
		if !e.deleted && e.round != v.round {
			keys = append(keys, events.KeyInfo{Key: []byte(key), Bytes: int64(len(e.value))})
		}
	}
	slices.SortFunc(keys, func(a, b events.KeyInfo) int { return bytes.Compare(a.Key, b.Key) })
	return keys
}

// fetch reads keys at level quorum and applies the results. For overrule, see [view.apply].
func (v *view) fetch(ctx context.Context, keys []events.KeyInfo, overrule bool) (failure error) {
	for len(keys) > 0 && ctx.Err() == nil {
		var reqs []events.Request
		for size := int64(0); len(keys) > 0 && len(reqs) < fetchKeys && size < fetchBytes; keys = keys[1:] {
			// Head requests only the version and the size, for a value that is not wanted.
			head := v.o.Values == 0 || keys[0].Bytes > int64(v.o.Values)
			reqs = append(reqs, events.Request{Key: keys[0].Key, Head: head})
			if !head {
				size += keys[0].Bytes
			}
		}

		var changes []Change
		for i, r := range v.client.doMany(ctx, events.OpGet, reqs, []Option{Level(events.LevelQuorum)}) {
			if errors.Is(r.Err, events.ErrTooLarge) {
				r = v.readUnwanted(ctx, &reqs[i], r)
			}
			if r.Err == nil || errors.Is(r.Err, events.ErrNotFound) {
				changes = append(changes, v.changeFrom(&reqs[i], &r))
			} else {
				failure = r.Err
			}
		}

		failure = cmp.Or(v.applyAll(ctx, changes, overrule), failure)
	}
	return cmp.Or(failure, ctx.Err())
}

// readUnwanted handles a read whose value did not fit in a message, by repeating it without the value. If the value
// exceeds [WatchOptions.Values], it is not wanted, and the new result is returned. Otherwise readUnwanted returns
// failed, the result of the first read.
func (v *view) readUnwanted(ctx context.Context, req *events.Request, failed Each) Each {
	req.Head = true
	r := v.client.doMany(ctx, events.OpGet, []events.Request{*req}, []Option{Level(events.LevelQuorum)})[0]
	if r.size <= int64(v.o.Values) {
		return failed
	}
	return r
}

// applyAll applies the results of reads, and waits for the watcher whenever its queue is full.
func (v *view) applyAll(ctx context.Context, changes []Change, overrule bool) error {
	for _, c := range changes {
		for !v.apply(c, overrule) {
			select {
			case <-v.queue.drained:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
	return nil
}

// changeFrom describes the result of a read as a change.
func (v *view) changeFrom(req *events.Request, r *Each) Change {
	c := Change{ID: v.client.clock.Next(), Type: events.EventDelete, Key: req.Key, Node: r.Node, Version: r.Version}
	if r.Err != nil {
		return c
	}
	c.Type = events.EventPut
	c.Expires = r.Expires
	c.Bytes = max(r.size, int64(len(r.Value)))
	if !req.Head && len(r.Value) <= v.o.Values {
		c.Value = r.Value
		if c.Value == nil {
			// A nil value would mean that the value is missing; see lacksValue.
			c.Value = []byte{}
		}
	}
	return c
}

// apply stores the result of a read, unless the view has a newer version. If overrule is set, as it is during a
// comparison, a newer version is kept only if it was seen during that comparison. apply returns false if the watcher's
// queue is full.
func (v *view) apply(c Change, overrule bool) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	e, known := v.entries[string(c.Key)]
	deleted := c.Type != events.EventPut
	switch {
	case known && e.version == c.Version && e.deleted == deleted:
		// The view has this state already. Record that the comparison has seen the entry.
		e.round = v.round
		v.entries[string(c.Key)] = e
		return true
	case !e.isOlderThan(c.Version, deleted) && (!overrule || e.round == v.round):
		// The view's entry is newer, and stands.
		return true
	case lacksValue(&c, v.o.Values): // it was too long to request when it was listed, and has shrunk since
		// Have the value fetched later.
		v.toFetch[string(c.Key)] = true
		chans.Signal(v.work)
		return true
	}
	return v.set(c)
}
