package coordinator

import (
	"errors"
	"slices"
	"time"

	"dht/events"
)

// nodeTimeout is a node that has not answered reads, or writes, in time.
type nodeTimeout struct {
	node   *node
	writes bool
	brief  bool // only in the time after which others are asked
}

// canFailOver reports whether others can be asked instead of who has not answered yet.
func (g *group) canFailOver() bool {
	return g.op == events.OpGet && !g.sent.IsZero() && !g.required && !g.closed.Load()
}

// hedgeDelay is how long nodes may take before others are asked; 0: there are none.
func (b *Batch) hedgeDelay() (longest time.Duration) {
	if b.coord.Context.Err() != nil {
		return 0
	}
	for _, g := range b.used {
		if g.canFailOver() {
			longest = max(longest, g.node.hedgeDelay())
		}
	}
	return longest
}

// abandonLate waits no longer for nodes that have had their time where others can be asked.
func (b *Batch) abandonLate() {
	if b.outstanding.Load() == 0 {
		return
	}
	now := b.coord.Node.Clock.Now()
	for _, g := range b.used {
		waited := now.Sub(g.sent)
		isLate := g.canFailOver() && waited >= g.node.hedgeDelay()
		if !isLate || !b.canDoWithout(g, waited) || !g.closed.CompareAndSwap(false, true) {
			continue
		}
		g.err, g.abandoned = &NoAnswer{Sent: true, Overdue: true, Cause: errUnresponsive}, true
		g.node.markUnresponsive(slow)
		b.failed.Store(true)
		b.outstanding.Add(-1)
	}
}

// canDoWithout reports whether the gets that were put to a group can be answered without it, for which they have
// waited so long. Where each rule acts alone that takes another owner which has the value.
func (b *Batch) canDoWithout(g *group, waited time.Duration) bool {
	for i := range b.items {
		q := &b.items[i]
		asked, found := false, q.need > 0
		for _, at := range b.slots[q.first : q.first+q.n] {
			asked = asked || at.group == g
			found = found || waited >= everyMatchHedgeDelay && at.group != g && at.group.hasValue(at.index)
		}
		if asked && !found {
			return false
		}
	}
	return true
}

// hasValue reports whether an answer gives a value.
func (g *group) hasValue(i int) bool {
	return g.answered.Load() && g.err == nil && g.answers[i].Status == events.StatusFound
}

// recordTimeouts remembers which nodes did not answer reads, or writes, in time: what
// came together does not wait for them again.
func (b *Batch) recordTimeouts() {
	if !b.failed.Swap(false) {
		return
	}
	for _, g := range b.used {
		if none := (*NoAnswer)(nil); errors.As(g.err, &none) && none.Overdue && !b.timedOut(g) {
			b.timeouts = append(b.timeouts, nodeTimeout{g.node, g.op.Writes(), g.abandoned})
		}
	}
}

// isDown reports whether it is in vain to ask a node. One that has just refused may be back.
func (c *Coordinator) isDown(name string) bool {
	members, now := c.Node.Members(), c.Node.Clock.Now()
	return !members.Up(name, now) && !members.Refuses(name, now)
}

// timedOut reports whether it is in vain to ask for what a group holds. Where nobody else can be asked a node has
// all its time first.
func (b *Batch) timedOut(g *group) bool {
	return slices.ContainsFunc(b.timeouts, func(o nodeTimeout) bool {
		return o.node == g.node && o.writes == g.op.Writes() && !(o.brief && g.required)
	})
}

// RetryUnresponsive waits again for nodes that did not answer in time.
func (b *Batch) RetryUnresponsive() { b.timeouts = b.timeouts[:0] }
