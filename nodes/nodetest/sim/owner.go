package sim

import (
	"errors"
	"slices"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// call is a request as package client brings it to its end where each key has one copy: all
// nodes hear it, and its owner decides.
type call struct {
	*client
	operation *Operation
	op        events.Op
	r         events.Request
	until     time.Duration
	end       func(*events.Answer)
	attempts  int  // calls of begin
	again     bool // it was sent twice
	partly    bool // some owner may have done it, and another one has refused
}

// begin asks by the map that the client knows.
func (c *call) begin() {
	if c.attempts++; c.attempts > 1 && c.r.Map == c.by.ID() { // the old ID would get the old refusal
		c.r.ID = c.nextID()
	}
	if c.r.Map = c.by.ID(); c.earlier && (c.op == events.OpPut || c.op == events.OpDelete) {
		c.r.Version = c.clock.Next()
	}
	c.ask(quorum.Begin(quorum.Question{Op: c.op, Nodes: c.by.Names(nil), Owners: c.by.Names(c.by.Owners(c.r.Key, nil)),
		Map: c.by.ID(), Broadcast: true, Late: c.isLate()}, c.r))
}

// ask brings the operation to its end. What is not answered is sent again, where twice is as good as once.
func (c *call) ask(o *quorum.Operation) {
	op, left := o.Ask().Op, c.until-c.now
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
	if !c.earlier {
		return
	}
	resend, owners := *c.operation, c.by.Names(c.by.Owners(c.r.Key, nil))
	c.after(max(latest, c.weather.stall), func() {
		restarted := func(name string) bool { l := c.machine(name).life; return l == nil || l.begun > firstSent }
		if slices.ContainsFunc(owners, restarted) {
			c.note(&resend, &events.Answer{Status: events.StatusError, Code: events.ErrUnknown})
		}
	})
}

// isEnough reports whether no other answer is wanted. To a get that has found nothing all are: others may
// still know a newer map.
func isEnough(t *quorum.Tally) bool {
	return t.Certain() && !(errors.Is(t.Outcome().Err, events.ErrNotFound) && len(t.Silent()) > 0)
}

// finish ends the call, or begins anew where it was refused without effect.
func (c *call) finish(o quorum.Outcome) {
	c.partly = c.partly || c.op.Writes() && errors.Is(o.Err, events.ErrUnknown)
	c.operation.Again = (c.again || c.partly) && c.op == events.OpDelete
	a := answer(o)
	switch {
	case o.Err == nil, errors.Is(o.Err, events.ErrNotFound):
	case c.again: // nobody knows what became of it the first time
		a.Code = events.ErrUnknown
	case c.learn(o) && c.now < c.until:
		c.after(c.about(c.weather.delay), c.begin)
		return
	case c.partly:
		a.Code = events.ErrUnknown
	}
	c.end(a)
}

// learn takes what a refusal teaches, and reports whether to ask anew.
func (c *client) learn(o quorum.Outcome) bool {
	if !errors.Is(o.Err, events.ErrStaleMap) {
		return false
	}
	c.by = c.inForce()
	return c.by.Copies() < 2
}
