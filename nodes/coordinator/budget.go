package coordinator

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"dht/events"
)

// What all batches together may hold is bounded before it is there: by the values
// that may come back, and by the writes that wait for a disk. Each batch has a
// little of its own besides, so that none waits for others to do small things.
const (
	valueBudget      = 64 << 20 // for values that were asked for without waiting
	fallbackBudget   = 32 << 20 // for those that had no room there: whoever holds some waits for nobody but its caller
	maxWritesPerNode = 16_384   // writes that a node has waiting, each node

	budgetUnit          = 1 << 20        // for the values of one message: any one fits
	minReplySize        = 32 << 10       // that it has in any case
	maxOrderedReadBytes = 2 * budgetUnit // for values of known size that are read behind writes
	maxUnitsPerBatch    = 4              // of groupRoom, for what one batch asks together
	maxUnitsAhead       = 32             // of groupRoom, for gets that are decided before their turn
	unknownSizeLimit    = 16 << 10       // for a value whose size nobody knows, read behind a write
)

// budget is the room that all batches share.
type budget struct {
	values   counter
	fallback *semaphore.Weighted
}

func newBudget() *budget {
	b := &budget{fallback: semaphore.NewWeighted(fallbackBudget)}
	b.values.left.Store(valueBudget)
	return b
}

// counter is room that nobody waits for: what every get takes costs no lock. Safe
// for concurrent use.
type counter struct{ left atomic.Int64 }

// tryAcquire takes n, unless there is less.
func (c *counter) tryAcquire(n int64) bool {
	if c.left.Add(-n) >= 0 {
		return true
	}
	c.left.Add(n)
	return false
}

// release gives n back.
func (c *counter) release(n int64) { c.left.Add(n) }

// limitReply says how many bytes of values may come back to a group of gets.
func (b *Batch) limitReply(g *group) {
	room := minReplySize
	switch {
	case b.fetching:
		room = budgetUnit
	case b.heldUnits < maxUnitsPerBatch && b.coord.budget.values.tryAcquire(budgetUnit):
		b.heldUnits++
		room = budgetUnit
	}
	if room == budgetUnit && len(g.reqs) == 1 { // it fits anyway
		room = 0
	}
	g.reqs[0].Limit = room
}

// reserveValue makes sure that there is room for one more answer of any size that
// cannot be asked for again. It may answer first what was asked before.
func (b *Batch) reserveValue() {
	if b.heldUnits < MaxValues && b.coord.budget.values.tryAcquire(budgetUnit) {
		b.heldUnits++
		return
	}
	b.Wait()
	b.clearKeys()
	b.flushEarlier()
	b.releaseBudget()
	b.acquireFallback()
}

// reserveAhead reports whether the batch has room, or gets it at once, for n values that come before their turn.
func (b *Batch) reserveAhead(n int) bool {
	if b.aheadUnits < min(n, maxUnitsAhead) && b.coord.budget.values.tryAcquire(budgetUnit) {
		b.aheadUnits++
	}
	return n <= b.aheadUnits
}

// acquireFallback waits for room for one value of any size, as long as others need to
// take theirs. A caller for whom there is none in time is given up.
func (b *Batch) acquireFallback() bool {
	if b.holdsFallback || b.starved {
		return !b.starved
	}
	b.holdsFallback = b.waitForFallback()
	if !b.holdsFallback {
		b.starved = true
		b.giveUp()
	}
	return b.holdsFallback
}

// waitForFallback takes room that others must give back first, if they do in time.
func (b *Batch) waitForFallback() bool {
	if b.coord.budget.fallback.TryAcquire(budgetUnit) {
		return true
	}
	ctx, cancel := context.WithTimeout(b.coord.Context, b.coord.Patience)
	defer cancel()
	return b.coord.budget.fallback.Acquire(ctx, budgetUnit) == nil
}

// releaseBudget gives back the room for values that are answered.
func (b *Batch) releaseBudget() {
	if b.heldUnits+b.aheadUnits > 0 {
		b.coord.budget.values.release(int64(b.heldUnits+b.aheadUnits) * budgetUnit)
		b.heldUnits, b.aheadUnits = 0, 0
	}
	if b.holdsFallback {
		b.coord.budget.fallback.Release(budgetUnit)
		b.holdsFallback = false
	}
}

// isValueOmitted reports whether the answer to a get lacks a value that it would have.
func isValueOmitted(a *events.Answer) bool { return a.Bytes > 0 && a.Code == events.ErrTooLarge }

// ValueOmitted reports whether a node's answer to question i lacks the value, for want of
// room beside others: [Batch.Outcome] asks for it again, alone.
func (b *Batch) ValueOmitted(i int) bool { return b.valueOmitted(&b.items[i]) }

func (b *Batch) valueOmitted(q *batchItem) bool {
	if q.op != events.OpGet {
		return false
	}
	for i := q.first; i < q.first+q.n; i++ {
		if at := &b.slots[i]; at.group.answers != nil && isValueOmitted(&at.group.answers[at.index]) {
			return true
		}
	}
	return false
}

var errNoBudget = errors.New("no room for a value in time")

// refetch asks again, alone, for a value that had no room beside others.
func (b *Batch) refetch(q *batchItem) error {
	if !b.acquireFallback() {
		return errNoBudget
	}
	if q.owned && q.req.Map != b.roster.m.ID() {
		return fmt.Errorf("%w: what it was asked by is not in force any more", events.ErrStaleMap)
	}
	for i := range q.n {
		at := &b.slots[q.first+i]
		if at.group.answers == nil || !isValueOmitted(&at.group.answers[at.index]) {
			continue
		}
		if b.rewritten(q) {
			return fmt.Errorf("%w: the value was changed by somebody else before, and by this pipeline behind: "+
				"read it again", events.ErrBusy)
		}
		b.fetching = true
		*at = b.enqueue(b.roster.index(at.group.node.name), events.OpGet, &q.req)
		at.group.required = at.group.required || q.n == 1 && q.need == 0
		b.Wait()
		b.fetching = false
	}
	return nil
}

// acquireWrites waits until a node may be sent so many more writes: meanwhile the caller
// is not served.
func (b *Batch) acquireWrites(g *group) bool {
	if g.await == nil {
		g.weight = 0
		for i := range g.reqs {
			g.weight++
			if g.reqs[i].Update == events.UpdateRename { // it reads, writes and deletes
				g.weight += 2
			}
		}
	}
	if g.node.writes.TryAcquire(g.weight) {
		return true
	}
	if err := g.node.writes.Acquire(b.coord.Context, g.weight); err != nil {
		g.weight = 0
		return false
	}
	return true
}

// releaseWrites gives back the room of a group of writes, which is answered.
func (g *group) releaseWrites() {
	if g.op.Writes() && g.weight > 0 {
		g.node.writes.Release(g.weight)
	}
	g.weight = 0
}
