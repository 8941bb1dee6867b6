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
	minMapRetry = 2 * time.Millisecond // for whether what was refused may be done by now
	maxMapRetry = 64 * time.Millisecond
)

// retryWithNewMap asks once more for question i, which was refused for its map, and for what was
// refused behind it, as far as that may go together. It reports false when there is no time
// left for that.
func (b *Batch) retryWithNewMap(i int) bool {
	if !b.items[i].owned || !b.waitBeforeRetry(i) {
		return false
	}
	b.useRoster(b.coord.roster())
	b.clearKeys()
	b.dispatch(i)
	for j := i + 1; j < len(b.items); j++ {
		q := &b.items[j]
		if !b.isRetryable(q) {
			continue
		}
		if b.conflicts(maphash.Bytes(hashSeed, q.req.Key), q.op != events.OpGet) {
			break // it has its turn when the others have their outcomes
		}
		q.late = true
		b.dispatch(j)
	}
	b.Wait()
	b.clearKeys()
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
		b.coord.coordinators(b.roster.m, q.req.Key)[0] != q.req.To
}

// waitBeforeRetry waits a moment where question i was refused by the map that is in force here:
// another node has yet to follow it, or this one a newer one.
func (b *Batch) waitBeforeRetry(i int) bool {
	changed := b.coord.Node.MapChanged()
	if b.items[i].req.Map != b.coord.Node.Members().View().Map.ID() {
		return true
	}
	clock := b.coord.Node.Clock
	if b.mapRetries == 0 {
		b.mapRetryUntil = clock.Now().Add(b.coord.Timeout)
	}
	b.coord.Await(changed, min(minMapRetry<<min(b.mapRetries, 8), maxMapRetry))
	b.mapRetries++
	return b.coord.Context.Err() == nil && clock.Now().Before(b.mapRetryUntil)
}

// isRetryable reports whether a question was refused for its map, by all that were to do it, or never sent.
func (b *Batch) isRetryable(q *batchItem) bool {
	some, all := false, true
	for _, at := range b.slots[q.first : q.first+q.n] {
		stale := at.index < len(at.group.answers) && at.group.answers[at.index].Status == events.StatusStaleMap
		some, all = some || stale, all && stale
	}
	return q.owned && some && (all || q.op == events.OpGet) || b.isUnsent(q)
}

// mustSerialize reports whether what was asked about a key has to have its outcome first, while the
// map changes: nodes that are behind refuse anything, and owners what others may still have.
func (b *Batch) mustSerialize(key []byte, hash uint64, write bool) bool {
	view := b.coord.Node.Members().View()
	return b.conflicts(hash, write) && (len(view.Behind) > 0 || len(view.Before(key)) > 0)
}

// conflicts reports whether a key was asked for already, and one of the two writes it.
func (b *Batch) conflicts(hash uint64, write bool) bool {
	for i := range b.keys {
		if t := &b.keys[i]; t.hash == hash && (write || t.write) {
			return true
		}
	}
	return false
}
