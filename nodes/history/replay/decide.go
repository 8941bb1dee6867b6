package replay

import (
	"slices"
	"time"
)

// This file decides which value each key had at s.at, the time of a past [state].
//
// A node knows only that it stored a record between two marks, whose times are Earliest and Latest. So it may have
// stored the record at any time after Earliest, and the record is marked, or certainly stored, from Latest on.
//
// The chosen record of a key is the newest that a quorum may have stored before s.at, and that one node had marked by
// then. A newer record may be left out if it is recent. But if it may have been acknowledged well before s.at, and has
// another value, the key is uncertain. For example, of three owners one shows a write an hour before s.at, one lacks
// it, and one does not answer. That write may have failed, or have had a quorum.
//
// Several cluster maps may have been in use at s.at, so quorums range from s.minQuorum to s.maxQuorum. TTLs are judged
// at s.expiry, which is s.at on the clock by which values expire.

// decide returns the live records of the selected keys, and the keys that are uncertain.
func (s *state) decide(sel Selection) (live []*heldRecord, uncertain [][]byte) {
	// The choice of records comes first, because transactions may then advance some keys.
	for name, k := range s.keys {
		s.applyDrops(k)
		assumed := 0
		if sel.LikeGet && len(s.missing) > 0 && !s.unanswered([]byte(name)) {
			assumed = s.missingOwners([]byte(name))
		}
		k.chosen = s.choose(k.records, assumed)
	}
	all := s.completeTransactions()

	due := s.due()
	for _, name := range s.selected(sel) {
		value, certain := s.decideKey(name, all, due)
		if !certain {
			uncertain = append(uncertain, name)
		} else if value.Live(time.UnixMilli(s.expiry)) {
			live = append(live, value)
		}
	}

	s.reportNear(sel, all)
	return live, uncertain
}

// decideKey returns the value of a key in the state, and whether history rules out any other.
func (s *state) decideKey(name []byte, all transactions, due int64) (value *heldRecord, certain bool) {
	if v := s.replaced[string(name)]; v != nil { // an undo brings this record back
		return v, true
	}

	// A transaction may have advanced the key, so that the state would have the very writes that are to be undone.
	k := s.key(name)
	if v := s.marked[string(name)]; v != nil && k.chosen != nil && !k.chosen.isMarkedBy(s.at) {
		return v, !k.uncertain
	}

	missing := s.missingOwners(name)
	expiryTime := time.UnixMilli(s.expiry)
	value = all.resolve(k.chosen)

	differs := func(v *heldRecord) bool { return !sameValue(value, all.resolve(v), expiryTime) }
	hasRival := slices.ContainsFunc(s.maybeAcknowledged(k, missing, due), differs)

	// Another record might be chosen if the missing owners answered. [Cluster.Revisions] shows that record with a
	// time, so a request for that time must not silently get the previous value.
	ifAllAnswered := s.choose(k.records, missing)
	dependsOnMissing := isNewer(ifAllAnswered, k.chosen) && differs(ifAllAnswered)

	// If a whole quorum of owners is missing, a write may have reached only those. With [Selection.Unconfirmed] the
	// caller accepts a value despite that, but never the key's absence.
	accepted := s.acceptUnconfirmed && value.Live(expiryTime)
	mayLackWrites := missing >= s.minQuorum && !accepted

	// The check above is about writes that no answer shows. Here an answer does show a record, but too few owners have
	// answered for it to be chosen. The key must then not count as absent.
	seemsAbsent := k.chosen == nil && s.unanswered(name) && s.hasUnconfirmed(name)

	return value, !(k.uncertain || hasRival || dependsOnMissing || mayLackWrites || seemsAbsent)
}

// choose returns the newest record that a quorum may have stored before s.at, and that one node had marked by then.
// assumed is the number of further nodes to count as holders of every record.
func (s *state) choose(vs heldRecords, assumed int) *heldRecord {
	for _, v := range slices.Backward(vs) {
		if v.countBefore(s.at)+assumed >= s.quorum(v.Key) && v.isMarkedBy(s.at) {
			return v
		}
	}
	return nil
}

// maybeAcknowledged returns the records that are newer than the chosen one, and may have been acknowledged before due.
// missing is the number of the key's owners that cannot answer.
//
// A node that shows a newer record is a witness for v too, because it may have stored v and then replaced it. For
// example, if one node shows version 5 and another version 6, both may have acknowledged 5.
func (s *state) maybeAcknowledged(k *key, missing int, due int64) (rivals []*heldRecord) {
	var witnesses []string // the nodes that may have stored v, or a newer record, before due
	for _, v := range slices.Backward(k.records) {
		for _, h := range v.holders {
			if h.Earliest < due && !slices.Contains(witnesses, h.node) {
				witnesses = append(witnesses, h.node)
			}
		}
		if len(witnesses) >= s.minWitnesses(missing) && isNewer(v, k.chosen) {
			rivals = append(rivals, v)
			if v.isMarkedBy(s.at) { // so it had replaced the older ones
				break
			}
		}
	}
	return rivals
}

// minWitnesses returns how many of the nodes that answer must show a record, if it was acknowledged. The missing owners
// may all have had it, so the result can be 0 or less.
func (s *state) minWitnesses(missing int) int {
	if s.acceptUnconfirmed && missing >= s.minQuorum {
		return 1 // the caller does without the writes that only missing owners had stored in time
	}

	survivors := s.minQuorum
	if s.isMoving() {
		// An owner that has lost its disk is not refilled under the earlier maps, so only one copy may be left.
		survivors = 1
	}
	return survivors - missing
}

// isMoving reports whether keys were moving between nodes, so that several cluster maps were in use.
func (s *state) isMoving() bool { return len(s.layout) > 1 }

// due returns the time before which an acknowledged write must be part of the state. That is normally
// [history.Precision] before s.at.
//
// The exception is a move at one copy. There a transaction is one batch on one node, and one mark covers all of it. But
// suppose that it writes a and b, and a moves to another node, which marks it first. The state would have a without b.
// If that may have happened, due returns s.at itself, so that b is uncertain.
func (s *state) due() int64 {
	movesAtOneCopy := s.isMoving() && s.minQuorum <= 1
	if !movesAtOneCopy {
		return s.at - precision
	}

	// Look for a recent record in the state that some node had yet to mark. If another map has more copies, any recent
	// record counts.
	mayTear := func(h holder) bool { return h.Latest > s.at || s.maxQuorum > 1 }
	for _, k := range s.keys {
		for _, v := range k.records {
			inState := !isNewer(v, k.chosen)
			recent := !v.isMarkedBy(s.at - precision)
			if inState && recent && slices.ContainsFunc(v.holders, mayTear) {
				return s.at
			}
		}
	}
	return s.at - precision
}

// isNewer compares the versions under which two records are stored. A nil record is older than any other.
func isNewer(a, b *heldRecord) bool {
	return a != nil && (b == nil || a.Version.Compare(b.Version) > 0)
}

// sameValue reports whether a get at time now could not tell the records apart.
func sameValue(a, b *heldRecord, now time.Time) bool {
	if !a.Live(now) || !b.Live(now) {
		return a.Live(now) == b.Live(now)
	}
	return a.Writing() == b.Writing() && a.Expires == b.Expires
}
