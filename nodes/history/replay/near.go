package replay

import (
	"slices"
	"time"

	"dht/nodes/history"
)

// This file implements [Selection.Near]. History does not have the exact time of a write, only an interval from
// Earliest to Latest. Its bounds are the marks before and after the write: the notes in which a node records, from time
// to time, where its journal ends.
//
// A past [state] can therefore lack a write that was acknowledged just before the state's time, if no node had marked
// the write by then. Such a write is called near.

// nearUntil returns the latest time that the user may have meant by at. A time in whole seconds has probably been
// rounded down, so it stands for the whole second that follows.
func nearUntil(at int64) int64 {
	if at%second == 0 {
		return at + second
	}
	return at
}

// noteLater saves a line of a node's history that is too late to be part of the state, if its write may be near.
func (s *state) noteLater(node string, l *history.Line) {
	if s.near != nil && l.Earliest < nearUntil(s.at) {
		s.later[string(l.Key)] = s.later[string(l.Key)].with(node, l)
	}
}

// reportNear calls s.near for each selected key whose value a near write may have replaced.
func (s *state) reportNear(sel Selection, all transactions) {
	if s.near == nil {
		return
	}

	// Add the keys that have only later lines, so that selected returns them.
	for name := range s.later {
		s.key([]byte(name))
	}
	for _, name := range s.selected(sel) {
		if s.hasNearWrite(name, all) {
			s.near(name)
		}
	}
}

// hasNearWrite reports whether a near write or transaction would give a key another value than it has in the state.
//
// k.chosen is the record that the state has for the key. k.locks are the key's intents. A lock's commits are the
// records that say that its transaction has committed, and applied means that the state includes the transaction's
// writes.
//
// Two times matter. s.at decides what the state includes, and nearUntil(s.at) how late a near write may have begun.
func (s *state) hasNearWrite(name []byte, all transactions) bool {
	k := s.key(name)
	value := all.resolve(k.chosen)
	differs := func(v *heldRecord) bool { return !sameValue(value, v, time.UnixMilli(s.expiry)) }

	// A write is near if it is newer than k.chosen, and no node had marked it by s.at. nearUntil needs no check here:
	// the writes in k.records may have begun before s.at, and noteLater has checked those in s.later.
	isNearWrite := func(v *heldRecord) bool {
		return !v.IsIntent() && isNewer(v, k.chosen) && !v.isMarkedBy(s.at) && differs(v)
	}
	if slices.ContainsFunc(k.records, isNearWrite) || slices.ContainsFunc(s.later[string(name)], isNearWrite) {
		return true
	}

	// A transaction is acknowledged when it commits, before its values are written. So it is near if some node may have
	// stored its commit before nearUntil, unless the state has applied it or has a newer record than its intent.
	isNearCommit := func(v *heldRecord) bool { return v.countBefore(nearUntil(s.at)) > 0 }
	return slices.ContainsFunc(k.locks, func(l lock) bool {
		pending := !l.applied && !isNewer(k.chosen, l.intent)
		return pending && slices.ContainsFunc(l.commits, isNearCommit) && differs(l.intent.outcome(true))
	})
}
