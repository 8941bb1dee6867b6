package sim

import (
	"errors"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// read executes a get as package client does. It broadcasts the request, and turns to a coordinator if the owners
// disagree. Package quorum decides what to send in each round, and this file does the sending.
func (c *client) read(r events.Request, end func(*events.Answer)) {
	owners := c.clusterMap.Names(c.clusterMap.Owners(r.Key, nil))
	c.ask(quorum.Begin(quorum.Question{Op: events.OpGet, Nodes: c.clusterMap.Names(nil), Owners: owners,
		Map:  c.clusterMap.ID(),
		Need: quorum.Needed(r.Level, len(owners)), Coordinators: c.coordinators(r.Key), Broadcast: true,
		Late: c.isLate()}, r), end)
}

// A client waits 1/agreementShare of its timeout for the owners to agree.
const agreementShare = 4

// ask runs the rounds of a read until package quorum has its outcome, and passes that to end.
func (c *client) ask(o *quorum.Operation, end func(*events.Answer)) {
	c.gather(o, c.params.timeout()/agreementShare, (*quorum.Tally).Certain, func() {
		if o.Next() {
			c.ask(o, end)
		} else {
			end(answer(o.Outcome()))
		}
	})
}

// gather runs one round of o: it broadcasts the round's request, and adds the answers to the round's tally. It calls
// next once, when enough returns true or the duration within has passed. The returned function resends the request if
// the round has not ended, and reports whether it did.
func (c *client) gather(o *quorum.Operation, within time.Duration, enough func(*quorum.Tally) bool,
	next func()) (again func() bool) {
	begun := c.now
	ask := *o.Ask()
	tally := o.Tally()

	pending := true
	end := func() {
		if pending {
			pending = false
			next()
		}
	}

	r := *ask.Request
	sent := false
	send := func() bool {
		if !pending {
			return false
		}
		// A plain client does not mark its resends.
		if sent && ask.Op.Writes() && !c.plain {
			// Any nonzero time of the first send, here 1, marks the write as a resend.
			r.Resend(1, c.now-begun)
		}
		sent = true
		message := c.message(c.withCutoffs(r, ask.Nodes...))
		for _, m := range c.machines {
			c.network.request(c.name, m, ask.Op, message, func(reply []byte) {
				if answers, err := events.AnswersOf(m.name, ask.Op, reply, 1); err == nil && pending {
					tally.Add(answers[0])
					if enough(tally) {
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

// answer converts an outcome to the answer that a single node would give.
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
