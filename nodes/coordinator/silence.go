package coordinator

import (
	"errors"
	"slices"
	"time"

	"dht/events"
)

// overdue is a node that has not answered reads, or writes, in time.
type overdue struct {
	node   *node
	writes bool
	brief  bool // only in the time after which others are asked
}

// turns reports whether others can be asked instead of who has not answered yet.
func (g *group) turns() bool {
	return g.op == events.OpGet && !g.sent.IsZero() && !g.sole && !g.over.Load()
}

// patience is how long nodes may take before others are asked; 0: there are none.
func (b *Batch) patience() (longest time.Duration) {
	if b.shared.Context.Err() != nil {
		return 0
	}
	for _, g := range b.used {
		if g.turns() {
			longest = max(longest, g.node.hedgeDelay())
		}
	}
	return longest
}

// leaveSilent waits no longer for nodes that have had their time where others can be asked.
func (b *Batch) leaveSilent() {
	if b.left.Load() == 0 {
		return
	}
	now := b.shared.Node.Clock.Now()
	for _, g := range b.used {
		waited := now.Sub(g.sent)
		isLate := g.turns() && waited >= g.node.hedgeDelay()
		if !isLate || !b.canDoWithout(g, waited) || !g.over.CompareAndSwap(false, true) {
			continue
		}
		g.err, g.silent = &NoAnswer{Sent: true, Overdue: true, Cause: errSilent}, true
		g.node.markUnresponsive(silent)
		b.failed.Store(true)
		b.left.Add(-1)
	}
}

// canDoWithout reports whether the gets that were put to a group can be answered without it, for which they have
// waited so long. Where each rule acts alone that takes another owner which has the value.
func (b *Batch) canDoWithout(g *group, waited time.Duration) bool {
	for i := range b.questions {
		q := &b.questions[i]
		asked, found := false, q.need > 0
		for _, at := range b.slots[q.first : q.first+q.n] {
			asked = asked || at.group == g
			found = found || waited >= patienceApart && at.group != g && at.group.has(at.index)
		}
		if asked && !found {
			return false
		}
	}
	return true
}

// has reports whether an answer gives a value.
func (g *group) has(i int) bool {
	return g.answered.Load() && g.err == nil && g.answers[i].Status == events.StatusFound
}

// noteSilence remembers which nodes did not answer reads, or writes, in time: what
// came together does not wait for them again.
func (b *Batch) noteSilence() {
	if !b.failed.Swap(false) {
		return
	}
	for _, g := range b.used {
		if none := (*NoAnswer)(nil); errors.As(g.err, &none) && none.Overdue && !b.isSilent(g) {
			b.silent = append(b.silent, overdue{g.node, g.op.Writes(), g.silent})
		}
	}
}

// isDown reports whether it is in vain to ask a node. One that has just refused may be back.
func (c *Coordinator) isDown(name string) bool {
	members, now := c.Node.Members(), c.Node.Clock.Now()
	return !members.Up(name, now) && !members.Refuses(name, now)
}

// isSilent reports whether it is in vain to ask for what a group holds. Where nobody else can be asked a node has
// all its time first.
func (b *Batch) isSilent(g *group) bool {
	return slices.ContainsFunc(b.silent, func(o overdue) bool {
		return o.node == g.node && o.writes == g.op.Writes() && !(o.brief && g.sole)
	})
}

// RetryUnresponsive waits again for nodes that did not answer in time.
func (b *Batch) RetryUnresponsive() { b.silent = b.silent[:0] }
