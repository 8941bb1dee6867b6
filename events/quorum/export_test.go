package quorum

// Decided reports whether no answer that may still come is wanted.
func (t *Tally) Decided() bool {
	return t.missing == 0 && t.haveAnswered(t.earlierOwners()) || !t.q.All && t.Certain()
}
