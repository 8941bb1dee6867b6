package sim

import (
	"errors"
	"slices"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// call executes a request on keys without a quorum, as package client does: it is broadcast, and each owner decides for
// itself. A key has one owner, or with "every-match" possibly several.
//
// A request can be repeated in two ways. A resend repeats an unanswered message. A retry begins a new attempt, after
// the nodes have refused the client's map as stale.
type call struct {
	*client
	operation         *Operation
	op                events.Op
	r                 events.Request
	until             time.Duration
	end               func(*events.Answer)
	attempts          int  // calls of begin
	resent            bool // a write was resent, so its first message may have taken effect unseen
	hadUnknownAttempt bool // an attempt may have taken effect, as when one of several owners has refused it
}

// begin starts an attempt with the client's current map.
func (c *call) begin() {
	c.attempts++
	// A retry may find the map unchanged, as when a node was the one behind. The old ID would then get the old refusal.
	if c.attempts > 1 && c.r.Map == c.clusterMap.ID() {
		c.r.ID = c.nextID()
	}
	c.r.Map = c.clusterMap.ID()
	if c.plain && (c.op == events.OpPut || c.op == events.OpDelete) {
		c.r.Version = c.clock.Next()
	}

	c.ask(quorum.Begin(quorum.Question{Op: c.op, Nodes: c.clusterMap.Names(nil),
		Owners: c.clusterMap.Names(c.clusterMap.Owners(c.r.Key, nil)),
		Map:    c.clusterMap.ID(), Broadcast: true, Late: c.isLate()}, c.r))
}

// ask completes the operation. If a request is still unanswered halfway to its timeout, ask resends it, unless it is an
// update, which is not idempotent.
func (c *call) ask(o *quorum.Operation) {
	op := o.Ask().Op
	left := c.until - c.now
	// gather broadcasts the request. resend does so again if it is still unanswered, and reports whether it did.
	resend := c.gather(o, left, isEnough, func() {
		if o.Next() {
			c.ask(o)
		} else {
			c.finish(o.Outcome())
		}
	})

	if op != events.OpUpdate {
		begun := c.now
		c.after(min(left, timeout)/2, func() {
			didResend := resend()
			if didResend && op.Writes() {
				c.resent = true
				c.allowRepetition(begun)
			}
		})
	}
}

// allowRepetition accounts for a documented limit. A plain client does not mark a resend, so an owner that has
// restarted since the first attempt executes it as a new write. The history gets that write, with an unknown outcome.
func (c *call) allowRepetition(firstSent time.Duration) {
	if !c.plain {
		return
	}
	repetition := *c.operation
	owners := c.clusterMap.Names(c.clusterMap.Owners(c.r.Key, nil))
	c.after(max(maxDelay, c.params.stall), func() { // the longest that the resend can be on its way
		restarted := func(name string) bool {
			p := c.machine(name).process
			return p == nil || p.begun > firstSent
		}
		if slices.ContainsFunc(owners, restarted) {
			c.note(&repetition, noAnswer())
		}
	})
}

// isEnough reports whether no more answers are needed. A get that found nothing waits for all nodes, since one may
// have a newer map.
func isEnough(t *quorum.Tally) bool {
	return t.Certain() && !(errors.Is(t.Outcome().Err, events.ErrNotFound) && len(t.Silent()) > 0)
}

// finish completes the call, or retries it if it was refused without effect.
func (c *call) finish(o quorum.Outcome) {
	if c.op.Writes() && errors.Is(o.Err, events.ErrUnknown) {
		c.hadUnknownAttempt = true
	}
	mayHaveRunBefore := c.resent || c.hadUnknownAttempt
	// The answer to a delete that may have run twice does not show whether the key existed. Again tells the checker so.
	c.operation.Again = mayHaveRunBefore && c.op == events.OpDelete

	// After a stale map, retry with the current one, provided that it has no quorums either. Copies is negative for
	// "every-match".
	failed := o.Err != nil && !errors.Is(o.Err, events.ErrNotFound)
	if failed && !c.resent && errors.Is(o.Err, events.ErrStaleMap) {
		c.clusterMap = c.mapInUse()
		if !c.hasQuorums() && c.now < c.until {
			c.after(c.about(c.params.delay), c.begin)
			return
		}
	}

	a := answer(o)
	if failed && mayHaveRunBefore {
		a.Code = events.ErrUnknown
	}
	c.end(a)
}
