package members

import (
	"fmt"
	"slices"

	"dht/events"
	"dht/nodes/placement"
)

// ErrOlder reports that a node must not use its store: the cluster has moved on without it. It wraps
// [events.ErrWrongFolder]. The error that wraps it is an [*ObsoleteError].
var ErrOlder = fmt.Errorf("%w", events.ErrWrongFolder)

// ObsoleteError explains why a node must restart with an empty store.
type ObsoleteError struct {
	Reason string
	// GivenUp reports that the node was removed while it was down, so that none of its records may return. Otherwise
	// the store was restored from an older copy, and has forgotten promises.
	GivenUp bool
	// Diverged reports that the store was written apart from the cluster, so that no other node has its keys.
	Diverged bool
	// Maps are the current map and the earlier ones still in use, or nil if those are unknown.
	Maps []events.Cluster
}

func (e *ObsoleteError) Error() string { return fmt.Sprintf("%v: %s", ErrOlder, e.Reason) }

func (e *ObsoleteError) Unwrap() error { return ErrOlder }

// olderStore returns an [*ObsoleteError] if the sender of info remembers newer records than this node holds, and
// other nodes have copies of them.
func (t *Table) olderStore(info events.Info) error {
	if t.self.Newest == nil {
		return nil
	}
	dataMissing := t.self.Missing != nil && t.self.Missing()
	if dataMissing || info.Remembers[t.self.Name].Compare(t.self.Newest()) <= 0 {
		return nil
	}
	err := &ObsoleteError{Reason: fmt.Sprintf("the data directory of %s is an older copy: "+
		"%s remembers newer records of it",
		t.self.Name, info.Node)}
	if info.Earlier != nil && info.Map == t.View().Map.ID() {
		err.Maps = append([]events.Cluster{info.Cluster}, info.Earlier...)
	}
	return err
}

// Replicated reports whether keys have several copies under every map that is in use.
func (v *View) Replicated() bool {
	single := func(m *placement.Map) bool { return m.Copies() < 2 }
	return !single(v.Map) && (v.Over() || !slices.ContainsFunc(v.Earlier, single))
}

// holding describes the newest data that another node has reported, across its restarts.
type holding struct {
	newest    events.Version
	origin    events.Version // see [events.Origin.ID]
	hasOrigin bool           // false if it was saved by an earlier release
}

// observe records the node's newest version and the ID of its store. If the node is refilling, its earlier data no
// longer matters.
func (h *holding) observe(newest, origin events.Version, refilling bool) {
	switch {
	case refilling, h.newest.IsZero():
		*h = holding{newest, origin, true}
	case h.hasOrigin && !origin.IsZero() && origin != h.origin: // ignore a different store
	case newest.Compare(h.newest) < 0:
	case h.hasOrigin:
		h.newest = newest
	default:
		*h = holding{newest, origin, true}
	}
}

// observeHolding applies [holding.observe] to the named node. The caller holds mu.
func (t *Table) observeHolding(name string, newest, origin events.Version, filling bool) {
	h := t.holdings[name]
	h.observe(newest, origin, filling && t.View().Replicated())
	if h.newest.IsZero() {
		delete(t.holdings, name)
		return
	}
	t.holdings[name] = h
}

// forgetHoldings forgets the nodes that have left, and those that have joined since an epoch: a node that was removed
// and added again starts empty. The mutex is held.
func (t *Table) forgetHoldings(since uint64) {
	for _, c := range t.next.Map.Cluster().Changes {
		if c.Kind == events.NodeJoined && c.Epoch > since {
			delete(t.holdings, c.Node)
		}
	}
	for name := range t.holdings {
		if !t.knows(name) {
			delete(t.holdings, name)
		}
	}
}

// Remembered returns the newest version that each other node has reported.
func (t *Table) Remembered() map[string]events.Version {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[string]events.Version{}
	for name, h := range t.holdings {
		all[name] = h.newest
	}
	return all
}

// Origins returns, for the nodes of [Table.Remembered], the ID of the store that holds their records.
func (t *Table) Origins() map[string]events.Version {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[string]events.Version{}
	for name, h := range t.holdings {
		if h.hasOrigin {
			all[name] = h.origin
		}
	}
	return all
}

// HoldingOf returns the entries of [Table.Remembered] and [Table.Origins] for one node.
func (t *Table) HoldingOf(name string) (newest, origins map[string]events.Version) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h, known := t.holdings[name]
	if known {
		newest = map[string]events.Version{name: h.newest}
	}
	if h.hasOrigin {
		origins = map[string]events.Version{name: h.origin}
	}
	return newest, origins
}
