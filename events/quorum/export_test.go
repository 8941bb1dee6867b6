package quorum

// Decided reports whether the tally needs no further answers.
func (t *Tally) Decided() bool {
	return len(t.Silent()) == 0 && t.haveAnswered(t.earlierOwners()) || !t.q.All && t.Certain()
}
