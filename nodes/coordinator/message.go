package coordinator

import (
	"time"

	"dht/events"
)

// DoAll is [Coordinator.Do] of all requests of one message. reply gets the answers to all of them; where some take
// longer, part gets those that there are by then, unless it is nil. What fails is answered with this node's refusal.
func (c *Coordinator) DoAll(op events.Op, reqs []events.Request, part, reply func([]events.Answer)) {
	all := &collector{answers: make([]events.Answer, len(reqs)), missing: len(reqs), part: part, reply: reply,
		after:       c.Proposer.After,
		placeholder: events.Answer{Node: c.Node.Name, Status: events.StatusLeft, To: c.Node.Name, Map: c.Node.Map().ID()}}
	c.Coalesce(func() {
		for i := range reqs {
			c.DoOne(op, reqs[i], func(a events.Answer) { all.add(i, a) })
		}
	})
}

// Coalesce lets the requests that begin makes share messages to other nodes. These leave when begin has returned, so
// it must not wait for any answer.
func (c *Coordinator) Coalesce(begin func()) { c.Proposer.router.cork.during(begin) }

// DoOne is [Coordinator.Do] of a request as its sender has asked for it.
func (c *Coordinator) DoOne(op events.Op, r events.Request, reply func(events.Answer)) {
	within := time.Duration(r.Left) * time.Millisecond
	within -= min(within/10, replyMargin) // who asks is to hear the outcome
	r.Outcome, r.To, r.Left = false, "", 0
	r.ID, r.Sent = nil, 0 // that of a message is not that of each request in it
	c.Do(op, r, within, func(a events.Answer, err error) {
		if err != nil {
			a = c.Node.Refuse(err)
		}
		reply(a)
	})
}
