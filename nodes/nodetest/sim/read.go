package sim

import (
	"errors"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// read is a get as package client brings it to its end: all nodes hear it, and where the
// owners do not agree a coordinator finds out.
func (c *client) read(r events.Request, end func(*events.Answer)) {
	owners := c.by.Names(c.by.Owners(r.Key, nil))
	c.ask(quorum.Begin(quorum.Question{Op: events.OpGet, Nodes: c.by.Names(nil), Owners: owners, Map: c.by.ID(),
		Need: quorum.Needed(r.Level, len(owners)), Coordinators: c.coordinators(r.Key), Broadcast: true,
		Late: c.isLate()}, r), end)
}

// patienceShare of its timeout is what a client waits for owners that do not agree.
const patienceShare = 4

// ask brings an operation to its end.
func (c *client) ask(o *quorum.Operation, end func(*events.Answer)) {
	c.gather(o, c.weather.timeout()/patienceShare, (*quorum.Tally).Certain, func() {
		if o.Next() {
			c.ask(o, end)
		} else {
			end(answer(o.Outcome()))
		}
	})
}

// gather sends what an operation asks at the moment to all nodes, and goes on when enough have answered, or
// after a while. Until then again sends it once more; it reports whether it has.
func (c *client) gather(o *quorum.Operation, within time.Duration, enough func(*quorum.Tally) bool,
	next func()) (again func() bool) {
	begun := c.now
	ask, tally, waits := *o.Ask(), o.Tally(), true
	end := func() {
		if waits {
			waits = false
			next()
		}
	}
	r, sent := *ask.Request, false
	send := func() bool {
		if !waits {
			return false
		}
		if sent && ask.Op.Writes() && !c.earlier {
			r.Resend(1, c.now-begun)
		}
		sent = true
		message := c.message(c.withCutoffs(r, ask.Nodes...))
		for _, m := range c.machines {
			c.network.ask(c.name, m, ask.Op, message, func(reply []byte) {
				if answers, err := events.AnswersOf(m.name, ask.Op, reply, 1); err == nil && waits {
					if tally.Add(answers[0]); enough(tally) {
						end()
					}
				}
			})
		}
		return true
	}
	send()
	c.after(within, end)
	return send
}

// answer is an outcome as one node would answer it.
func answer(o quorum.Outcome) *events.Answer {
	a := o.Winner
	switch {
	case errors.Is(o.Err, events.ErrNotFound):
		a.Status = events.StatusAbsent
	case o.Err != nil:
		a = events.Answer{Status: events.StatusError, Code: events.CodeOf(o.Err), Error: o.Err.Error()}
	}
	return &a
}
