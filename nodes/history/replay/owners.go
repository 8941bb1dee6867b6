package replay

import "dht/nodes/history"

// owners decides what can be concluded about a key at a past time when some of its owners are missing. An owner is
// missing if it could not answer, or if it has cut the key: removed it from its older history to save space; see
// [thinned].
//
// An acknowledged write is on a quorum, which is a majority of the key's owners. So normally a record counts only if a
// quorum shows it, and a key counts as absent only if a quorum has answered. If acceptUnconfirmed is set, the missing
// owners are assumed to have stored the same records as those that have answered. It is then enough that every
// possible quorum includes a node that has answered.
//
// layout holds the cluster maps of that time, of which there are several while keys move. minQuorum and maxQuorum are
// the smallest and the largest quorum under those maps, and differ only while the number of copies changes.
type owners struct {
	layout               layout
	missing              map[string]error // the nodes that could not answer
	thinned              thinned
	minQuorum, maxQuorum int
	acceptUnconfirmed    bool // see [Selection.Unconfirmed]
}

func (o *owners) missingOwners(key []byte) int {
	return o.layout.missingOwners(key, o.missing, &o.thinned)
}

// hasGap reports whether so many owners are missing that a key with the prefix may have existed without appearing in
// any node's answer.
func (o *owners) hasGap(prefix []byte) bool {
	lacksOwners := func(prefix []byte, missing map[string]error) bool {
		// If fewer nodes are missing than the smallest quorum, then every quorum includes a node that has answered. So
		// every acknowledged write has been seen. That suffices only if acceptUnconfirmed is set: otherwise a record
		// must be seen on a whole quorum.
		sawAll := o.acceptUnconfirmed && len(missing) < o.minQuorum
		return !sawAll && !o.layout.covers(prefix, missing)
	}

	// A cut of a single key is no gap: the cut names the key, so the key can be reported as uncertain. A wider cut may
	// hide keys whose names are unknown.
	for _, c := range o.thinned.within(Selection{Prefix: prefix}) {
		if c.Scope != history.ScopeKey && lacksOwners(c.Name, o.thinned.missingFor(c, o.missing)) {
			return true
		}
	}
	return lacksOwners(prefix, o.missing)
}

// quorum returns the number of nodes that must show a record of key for the record to count. With acceptUnconfirmed,
// the missing owners count as if they showed it, but at least one node must really do so.
func (o *owners) quorum(key []byte) int {
	if o.acceptUnconfirmed {
		return max(1, o.maxQuorum-o.missingOwners(key))
	}
	return o.maxQuorum
}

// unanswered reports whether too few owners have answered to conclude that a key did not exist.
func (o *owners) unanswered(key []byte) bool {
	missing := o.missingOwners(key)
	if o.acceptUnconfirmed {
		return missing >= o.minQuorum
	}

	// Under each of the maps, a majority of the owners must have answered.
	for _, m := range o.layout {
		if int(m.Copies())-missing < m.Majority() {
			return true
		}
	}
	return false
}
