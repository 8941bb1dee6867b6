package coordinator

import (
	"time"

	"dht/events"
)

// localRequest is a request whose only owner is this node: mostly its answer is the outcome, and nobody else need be
// asked. The memory is used again.
type localRequest struct {
	coord     *Coordinator
	op        events.Op
	within    time.Duration
	reply     func(events.Answer, error)
	request   [1]events.Request
	answerBuf [1]events.Answer
	onAnswer  func([]events.Answer)
}

// doLocally brings r to its end if this node is the only owner of its key.
func (c *Coordinator) doLocally(op events.Op, r *events.Request, within time.Duration,
	reply func(events.Answer, error)) bool {
	var room [8]int
	m := c.Node.Map()
	if m.Copies() != 1 || m.NodeName(m.Owners(r.Key, room[:0])[0]) != c.Node.Name {
		return false
	}
	h, _ := c.spare.Get().(*localRequest)
	if h == nil {
		h = &localRequest{coord: c}
		h.onAnswer = h.complete
	}
	h.op, h.within, h.reply, h.request[0] = op, within, reply, *r
	h.request[0].Map, h.request[0].To, h.request[0].Owner = m.ID(), "", 1
	c.Proposer.DoUnbounded(op, h.request[:], h.answerBuf[:], h.onAnswer)
	return true
}

// complete takes what this node has answered. Where that is not the outcome, as while the cluster map changes, the
// request goes on like those of others.
func (h *localRequest) complete(answers []events.Answer) {
	c, op, r, within, reply, a := h.coord, h.op, h.request[0], h.within, h.reply, answers[0]
	*h = localRequest{coord: c, onAnswer: h.onAnswer}
	c.spare.Put(h)
	if isFinal(&a) {
		reply(a, nil)
		return
	}
	p := c.newPending(op, r, within, reply)
	p.m, p.owners, p.missing = c.Node.Map(), []string{c.Node.Name}, 1
	p.request.Map, p.request.Owner = r.Map, 0
	p.handleAnswer(nodeAnswer{node: c.Node.Name, answer: a})
}
