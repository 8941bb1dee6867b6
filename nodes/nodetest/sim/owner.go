package sim

import (
	"errors"
	"slices"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// call executes a request as package client does with one copy: it is broadcast, and the key's owner decides. A legacy
// client is one of an older release; see [client].
type call struct {
	*client
	operation *Operation
	op        events.Op
	r         events.Request
	until     time.Duration
	end       func(*events.Answer)
	attempts  int  // calls of begin
	again     bool // it was sent twice
	partly    bool // one owner may have executed it while another refused
}

// begin starts an attempt with the client's current map.
func (c *call) begin() {
	c.attempts++
	if c.attempts > 1 && c.r.Map == c.clusterMap.ID() { // the old ID would get the old refusal
		c.r.ID = c.nextID()
	}
	c.r.Map = c.clusterMap.ID()
	if c.legacy && (c.op == events.OpPut || c.op == events.OpDelete) {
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
	again := c.gather(o, left, isEnough, func() {
		if o.Next() {
			c.ask(o)
		} else {
			c.finish(o.Outcome())
		}
	})

	if op != events.OpUpdate {
		begun := c.now
		c.after(min(left, timeout)/2, func() {
			if again() && op.Writes() {
				c.again = true
				c.allowRepetition(begun)
			}
		})
	}
}

// allowRepetition accounts for a documented limit. A client of 0.1.0 does not mark a resend, so an owner that has
// restarted since the first attempt executes it as a new write. The history gets that write, with an unknown outcome.
func (c *call) allowRepetition(firstSent time.Duration) {
	if !c.legacy {
		return
	}
	resend := *c.operation
	owners := c.clusterMap.Names(c.clusterMap.Owners(c.r.Key, nil))
	c.after(max(maxDelay, c.params.stall), func() {
		restarted := func(name string) bool {
			p := c.machine(name).process
			return p == nil || p.begun > firstSent
		}
		if slices.ContainsFunc(owners, restarted) {
			c.note(&resend, &events.Answer{Status: events.StatusError, Code: events.ErrUnknown})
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
		c.partly = true
	}
	// The answer to a delete that may have run twice does not show whether the key existed. Again tells the checker so.
	c.operation.Again = (c.again || c.partly) && c.op == events.OpDelete

	a := answer(o)
	// A failed call is retried only after a stale map, and only if it was not resent. If it is not retried, its outcome
	// counts as unknown if an earlier message may have taken effect: the request was resent (again), or an earlier
	// attempt may have reached some owners (partly).
	switch {
	case o.Err == nil, errors.Is(o.Err, events.ErrNotFound):
	case c.again: // the outcome of the first attempt is unknown
		a.Code = events.ErrUnknown
	// The map was stale, and a call can also be used with the newer one.
	case c.learn(o) && c.now < c.until:
		c.after(c.about(c.params.delay), c.begin)
		return
	case c.partly:
		a.Code = events.ErrUnknown
	}
	c.end(a)
}

// learn updates the client's map after a stale-map error. It reports whether to retry, which a [call] can do only if
// the new map uses no quorums either: it has one copy, or "every-match", for which Copies is negative.
func (c *client) learn(o quorum.Outcome) bool {
	if !errors.Is(o.Err, events.ErrStaleMap) {
		return false
	}
	c.clusterMap = c.mapInUse()
	return c.clusterMap.Copies() < 2
}
