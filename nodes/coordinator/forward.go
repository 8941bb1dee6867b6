package coordinator

import (
	"errors"
	"slices"
	"time"

	"dht/events"
	"dht/events/cutoff"
)

// forward sends a message to the node. It replaces the cutoffs of writes, which are on the local clock, by ones on the
// node's, and reports a timeout only after they have passed: the client may repeat the writes at once. waited is the
// time spent on earlier attempts that have missed their cutoffs.
func (n *node) forward(op events.Op, reqs []events.Request, waited time.Duration, done func([]events.Answer, error)) {
	if !op.Writes() || n.name == n.router.self {
		n.peer.Send(op, reqs, done)
		return
	}
	local, remote := n.router.cutoffs, &n.link().Clock
	allowed := n.validity(reqs, waited)
	var limit, last, previous events.Instant
	for i := range reqs {
		r := &reqs[i]
		if i == 0 || r.Cutoff != previous {
			limit, previous = local.Limit(r.Cutoff, allowed), r.Cutoff
		}
		r.Cutoff, last = remote.Translate(limit), max(last, limit)
	}
	n.peer.Send(op, reqs, func(answers []events.Answer, err error) {
		if i := indexLate(answers); i >= 0 {
			remote.Set(answers[i].Clock, local.Now())
		}
		if err != nil && isOverdue(err) && local.Until(last) > 0 {
			n.router.after(local.Until(last), func() { done(nil, err) })
			return
		}
		done(answers, err)
	})
}

// validity returns the time that the node gets to put writes in order.
func (n *node) validity(reqs []events.Request, waited time.Duration) time.Duration {
	r, bytes := n.router, 0
	for i := range reqs {
		bytes += len(reqs[i].Key) + len(reqs[i].Value)
	}
	timeout := n.link().Timeout(r.timeout)
	if reqs[0].To != "" { // it needs promises from other nodes
		timeout = r.members.Timeout(timeout, r.clock.Now())
	}
	return n.link().Validity(timeout, bytes, waited)
}

// isOverdue reports whether a request has timed out, and may still be waiting for its node.
func isOverdue(err error) bool {
	none := (*NoAnswer)(nil)
	return errors.As(err, &none) && none.Sent && none.Overdue
}

// indexLate returns the index of the first answer that reports a missed cutoff, or -1.
func indexLate(answers []events.Answer) int {
	for i := range answers {
		if answers[i].MissedCutoff() {
			return i
		}
	}
	return -1
}

// resendLate queues the requests again that have missed their cutoffs on other nodes, and reports whether there are
// any. It skips one that a later request for its key has overtaken, whose outcome is then [events.ErrLate].
func (b *Batch) resendLate(resends int) bool {
	if !b.missedCutoff.Swap(false) {
		return false
	}
	type target struct {
		node *node
		key  string
	}
	var late []int
	overtaken := map[target]bool{}
	for i, at := range slices.Backward(b.slots) {
		g := at.group
		if at.index >= len(g.reqs) {
			continue
		}
		r := &g.reqs[at.index]
		key, other := target{g.node, string(r.Key)}, target{g.node, string(r.Other)}
		if g.missedCutoff && g.answers[at.index].MissedCutoff() && !overtaken[key] && !overtaken[other] {
			late = append(late, i)
		} else {
			overtaken[key], overtaken[other] = true, len(r.Other) > 0
		}
	}
	for _, g := range b.used {
		if g.missedCutoff {
			g.missedCutoff, b.waited = false, max(b.waited, b.coord.Node.Clock.Now().Sub(g.sent))
		}
	}
	if resends == cutoff.MaxResends || !b.coord.Node.Cutoffs.Allows(b.Cutoff) {
		return false
	}
	for _, i := range slices.Backward(late) {
		g := b.slots[i].group
		r := g.reqs[b.slots[i].index]
		r.Cutoff, r.Unordered = b.Cutoff, false
		b.slots[i] = b.enqueue(g.index, g.op, &r)
	}
	return len(late) > 0
}
