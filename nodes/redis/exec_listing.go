package redis

import (
	"bytes"
	"slices"

	"dht/events"
	"dht/nodes/txn"
)

// A listing (DBSIZE, KEYS, SCAN or RANDOMKEY) within MULTI cannot run inside a transaction, because it names no keys.
// It must not split the transaction in two either, so it runs after the commit. The listing then sees the effects of
// later commands too, and those effects must be undone in its result. For that purpose, each command records which keys
// it has created or deleted.

// keyState records whether a key existed before a command.
type keyState struct {
	key     []byte
	existed bool
}

// keyStates returns the states of c's keys before it runs.
func keyStates(view *txn.View, c *call) (states []keyState) {
	var set txn.KeySet
	set.Add(c.keys()...)
	for _, key := range set.Keys {
		states = append(states, keyState{key, view.Exists(key)})
	}
	return states
}

// createdOrDeleted returns the states in before whose keys the command has created or deleted. It modifies before.
func createdOrDeleted(view *txn.View, before []keyState) []keyState {
	return slices.DeleteFunc(before, func(s keyState) bool { return view.Exists(s.key) == s.existed })
}

// runListings executes the listings after the commit. It goes through the commands from last to first. At each listing,
// the executor's [rewind] thus undoes exactly the later commands.
func (e *execution) runListings() {
	if len(e.listings) == 0 {
		return
	}

	calls := slices.Concat(e.listings, e.atomic)
	slices.Sort(calls)

	x := e.executor
	x.rewind = rewind{existed: map[string]bool{}}
	defer func() { x.rewind = rewind{} }()

	// After DHT VIEW node, a listing shows only this node's keys. Ordinal is 0 for a node that does not own the key.
	m := x.server.node.Map()
	isListed := func(key []byte) bool { return !x.ownView || m.Ordinal(m.Index(x.server.node.Name), key) > 0 }

	for _, i := range slices.Backward(calls) {
		// calls has only listings and the commands of the transaction.
		if isListing := !e.calls[i].cmd.isTransactional(); isListing {
			e.runStandalone(i)
		}
		for _, before := range e.results[i].createdOrDeleted {
			if isListed(before.key) {
				x.rewind.existed[string(before.key)] = before.existed
			}
		}
	}
}

// rewind is how the keys at some point of a MULTI block differ from those after its commit. The zero value changes
// nothing.
type rewind struct {
	existed map[string]bool // for each key that was created or deleted later, whether it existed at that point
}

// apply corrects p, the page returned for req. It removes every key that a later command has created or deleted, and
// then adds those of them that existed at the time of the listing.
func (r *rewind) apply(p *page, req *events.Request) {
	if len(r.existed) == 0 {
		return
	}

	p.keys = slices.DeleteFunc(p.keys, func(key []byte) bool {
		_, changed := r.existed[string(key)]
		return changed
	})
	for key, existed := range r.existed {
		if existed && p.covers([]byte(key), req) {
			p.keys = append(p.keys, []byte(key))
		}
	}
	slices.SortFunc(p.keys, bytes.Compare)
}

// covers reports whether key would be on the page if it existed. A page reaches from the position in req to that in
// p.next, or to the end if no page follows. For SCAN (req.Scan > 0) a position is a hash of the key, and otherwise it
// is the key itself, in byte order.
func (p *page) covers(key []byte, req *events.Request) bool {
	switch place := events.ScanPlace(key); {
	case !bytes.HasPrefix(key, req.Prefix):
		return false
	case req.Scan > 0:
		return place >= req.Scan && (!p.more || place < p.next.Scan)
	}
	return bytes.Compare(key, req.After) > 0 && (!p.more || bytes.Compare(key, p.next.After) <= 0)
}
