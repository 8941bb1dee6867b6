package replay

// owners tells which nodes owned the keys at some time, and how many of them must show a record.
type owners struct {
	layout               layout
	missing              map[string]error // the nodes that could not answer
	minQuorum, maxQuorum int
	unconfirmed          bool // see [Selection.Unconfirmed]
}

// quorum returns the number of nodes that must have stored a record of key.
func (o *owners) quorum(key []byte) int {
	if o.unconfirmed {
		return max(1, o.maxQuorum-o.layout.missingOwners(key, o.missing))
	}
	return o.maxQuorum
}

// unanswered reports whether too few owners have answered to conclude that a key did not exist.
func (o *owners) unanswered(key []byte) bool {
	missing := o.layout.missingOwners(key, o.missing)
	if o.unconfirmed {
		return missing >= o.minQuorum
	}
	for _, m := range o.layout {
		if int(m.Copies())-missing < m.Majority() {
			return true
		}
	}
	return false
}
