package coordinator

import (
	"errors"
	"hash/maphash"
	"time"

	"dht/events"
)

// A batch goes by one cluster map. A node that follows a newer one by now refuses what it
// is asked, and has done nothing of it: that is asked again, by the newer map, as soon as
// this node follows that, too. While a change of the map is under way a node may refuse one
// thing and do the next one; so a key is not asked for before all that was asked about it
// earlier has its outcome.

const (
	firstLook = 2 * time.Millisecond // for whether what was refused may be done by now
	lastLook  = 64 * time.Millisecond
)

// again asks once more for question i, which was refused for its map, and for what was
// refused behind it, as far as that may go together. It reports false when there is no time
// left for that.
func (b *Batch) again(i int) bool {
	if !b.questions[i].owned || !b.mayAskAgain(i) {
		return false
	}
	b.goBy(b.shared.roster())
	b.forgetKeys()
	b.ask(i)
	for j := i + 1; j < len(b.questions); j++ {
		q := &b.questions[j]
		if !b.refused(q) {
			continue
		}
		if b.disputed(maphash.Bytes(hashSeed, q.req.Key), q.op != events.OpGet) {
			break // it has its turn when the others have their outcomes
		}
		q.late = true
		b.ask(j)
	}
	b.Wait()
	b.forgetKeys()
	return true
}

// isRefusal reports whether a node has refused something for its map, and that may change.
func isRefusal(err error) bool {
	none := (*NoAnswer)(nil)
	return events.CodeOf(err) == events.ErrStaleMap && !errors.As(err, &none)
}

// isUnsent reports whether a write has not reached the node that was to coordinate it, and another
// one can.
func (b *Batch) isUnsent(q *batchItem) bool {
	if q.req.To == "" {
		return false
	}
	none := (*NoAnswer)(nil)
	return errors.As(b.slots[q.first].group.err, &none) && !none.Sent &&
		b.shared.coordinators(b.roster.m, q.req.Key)[0] != q.req.To
}

// mayAskAgain waits a moment where question i was refused by the map that is in force here:
// another node has yet to follow it, or this one a newer one.
func (b *Batch) mayAskAgain(i int) bool {
	changed := b.shared.Node.MapChanged()
	if b.questions[i].req.Map != b.shared.Node.Members().View().Map.ID() {
		return true
	}
	clock := b.shared.Node.Clock
	if b.looks == 0 {
		b.lookUntil = clock.Now().Add(b.shared.Timeout)
	}
	b.shared.Await(changed, min(firstLook<<min(b.looks, 8), lastLook))
	b.looks++
	return b.shared.Context.Err() == nil && clock.Now().Before(b.lookUntil)
}

// refused reports whether a question was refused for its map, by all that were to do it, or never sent.
func (b *Batch) refused(q *batchItem) bool {
	some, all := false, true
	for _, at := range b.slots[q.first : q.first+q.n] {
		stale := at.index < len(at.group.answers) && at.group.answers[at.index].Status == events.StatusStaleMap
		some, all = some || stale, all && stale
	}
	return q.owned && some && (all || q.op == events.OpGet) || b.isUnsent(q)
}

// inTurn reports whether what was asked about a key has to have its outcome first, while the
// map changes: nodes that are behind refuse anything, and owners what others may still have.
func (b *Batch) inTurn(key []byte, hash uint64, write bool) bool {
	view := b.shared.Node.Members().View()
	return b.disputed(hash, write) && (len(view.Behind) > 0 || len(view.Before(key)) > 0)
}

// disputed reports whether a key was asked for already, and one of the two writes it.
func (b *Batch) disputed(hash uint64, write bool) bool {
	for i := range b.keys {
		if t := &b.keys[i]; t.hash == hash && (write || t.write) {
			return true
		}
	}
	return false
}
