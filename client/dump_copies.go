package client

import (
	"errors"
	"slices"

	"dht/events"
	"dht/nodes/placement"
)

// copies dumps keys that several nodes may have, each once: from an owner where enough agree, or
// as a get finds it where they do not.
func (d *dumper) copies(l *lister, prefix []byte) {
	for what, more := (Listing{Prefix: prefix, Limit: listPage}), true; more; {
		var keys []placement.Listed
		if keys, more = l.page(d.ctx, what); more {
			what.After = keys[len(keys)-1].Key
		}
		if !d.each(l, keys) {
			return
		}
	}
	for _, f := range l.missing() {
		if !d.yield(Item{}, f.Err) {
			return
		}
	}
}

// each dumps keys, node by node. Where too few answer to find out more, each as it is listed.
func (d *dumper) each(l *lister, keys []placement.Listed) bool {
	few := l.missing() != nil
	var some []placement.Listed
	for _, k := range keys {
		if k.Agreed || few {
			some = append(some, k)
		} else if !d.found(k.Key) {
			return false
		}
	}
	slices.SortStableFunc(some, func(a, b placement.Listed) int { return a.Nodes[0] - b.Nodes[0] })
	for _, k := range some {
		if !d.take(l.key(k), nil) {
			return false
		}
	}
	return d.flush()
}

// found yields what a get of one key finds, if anything.
func (d *dumper) found(key []byte) bool {
	r, err := d.client.Get(d.ctx, key)
	switch {
	case errors.Is(err, events.ErrNotFound):
		return true
	case err != nil:
		return d.yield(Item{}, err)
	}
	return d.yield(Item{Key: key, Value: r.Value, Version: r.Version, Expires: r.Expires, Node: r.Node}, nil)
}
