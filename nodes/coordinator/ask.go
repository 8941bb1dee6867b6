package coordinator

import (
	"fmt"
	"slices"
	"time"

	"dht/events"
	"dht/events/quorum"
)

// phaseMessage is a request that is to be sent to some owners.
type phaseMessage struct {
	proposal  *proposal
	nodes     []string
	op        events.Op
	r         events.Request
	phase     quorum.Phase
	ballot    events.Version
	needValue bool // no value is to be left out
}

const (
	resendAfter     = 250 * time.Millisecond // what was not answered: a message may be lost
	maxSends        = 3                      // that a phase is sent, before another round may begin
	maxFailedRounds = 3                      // rounds, while too few owners seem to be up
	downTimeout     = 50 * time.Millisecond  // is what owners have that seem to be down
	minBackoff      = 4 * time.Millisecond   // after a round that others have disturbed
	maxBackoff      = 80 * time.Millisecond

	longValue = 4 << 10 // that the other owners leave out: mostly this node has it
)

// send asks the owners for the present phase, now and again.
func (r *proposal) send(op events.Op, q events.Request) {
	q.Key, q.Map = r.register.key, r.m.ID()
	r.message = phaseMessage{proposal: r, op: op, r: q, phase: r.write.Phase(), ballot: r.write.Ballot(), needValue: r.needValue}
	r.sends = 0
	r.resend()
}

func (r *proposal) resend() {
	short := !r.quorumIsUp()
	switch {
	case r.sends > 0 && short && !r.write.Attempted():
		r.fail(r.timeoutError())
		return
	case r.sends >= maxSends && (short || r.isStuck()):
		r.retry()
		return
	}
	r.sends++
	a := r.message
	wait := resendAfter + time.Duration(len(a.r.Value))*time.Microsecond // a long value may take long
	if short {
		wait = downTimeout
	}
	if a.nodes = r.write.Missing(); r.sends == 1 && a.phase == quorum.Preparing && !r.moved {
		a.nodes = r.minimalQuorum(a.nodes)
	}
	if a.op == events.OpAccept {
		r.mayStore += len(a.nodes)
	}
	r.unsent = &a
	r.after(wait, r.resend)
}

// isStuck reports whether another round could end better than the present one. Owners that are only slow would be too
// late for each new round, and so the present one goes on.
func (r *proposal) isStuck() bool {
	return r.write.Refused() || r.m.ID() != r.register.proposer.Node.Map().ID()
}

// isUp reports whether a node seems to be up, and answers requests of a kind.
func (c *Proposer) isUp(name string, k kind, now time.Time) bool {
	return name == c.Node.Name || c.Node.Members().Up(name, now) && !c.router.health(name).failsOver(k)
}

// quorumIsUp reports whether enough owners seem to be up. That may be wrong: all are asked in any case, but not
// waited for.
func (r *proposal) quorumIsUp() bool {
	c := r.register.proposer
	now, n := c.Node.Clock.Now(), 0
	for _, name := range r.owners {
		if name == c.Node.Name || c.Node.Members().Up(name, now) {
			n++
		}
	}
	return n >= r.need
}

// minimalQuorum leaves out the owners whose promise is not needed, as long as others give theirs:
// those that are down, and the last ones.
func (r *proposal) minimalQuorum(nodes []string) []string {
	c := r.register.proposer
	now, left := c.Node.Clock.Now(), r.need
	var asked []string
	for _, name := range nodes {
		switch {
		case name == c.Node.Name:
			left--
		case left == 0 || !c.isUp(name, kindPrepare, now):
			continue
		default:
			left--
		}
		asked = append(asked, name)
	}
	if left > 0 {
		return nodes
	}
	return asked
}

// after lets then happen unless something else is waited for until then. Who asked is to
// hear the outcome in time: nothing is waited for beyond that.
func (r *proposal) after(d time.Duration, then func()) {
	if left := r.deadline.Sub(r.register.proposer.Node.Clock.Now()); d >= left {
		d, then = max(left, 0), func() { r.fail(r.timeoutError()) }
	}
	r.stop()
	r.timerID++
	turn, g := r.timerID, r.register
	r.stop = g.proposer.After(d, func() {
		g.mu.Lock()
		if g.current == r && r.timerID == turn && !r.done {
			then()
		}
		g.unlockAndRun()
	})
}

// takeUnsent is what is to be sent now.
func (r *proposal) takeUnsent() *phaseMessage {
	if r == nil {
		return nil
	}
	a := r.unsent
	r.unsent = nil
	return a
}

func (a *phaseMessage) send() {
	if a == nil {
		return
	}
	c := a.proposal.register.proposer
	for _, node := range a.nodes {
		q := a.r
		if !a.needValue && node != c.Node.Name {
			q.Head = q.Head || a.op == events.OpGet
			if a.op == events.OpPrepare {
				q.Limit = longValue
			}
		}
		c.send(node, &entry{op: a.op, request: q, onLate: a.hedge, done: func(answer events.Answer, err error) {
			if err != nil {
				answer = events.Answer{Status: events.StatusSilent}
			}
			answer.Node = node
			if a.op == events.OpAccept && answer.Status != events.StatusStored && !isMapKey(a.r.Key) {
				c.Missed(a.r.Key)
			}
			a.proposal.handleAnswer(a, &answer)
		}})
	}
}

// hedge asks all owners where one is silent and only as many as must promise were asked.
func (a *phaseMessage) hedge() {
	r, g := a.proposal, a.proposal.register
	g.mu.Lock()
	isPresent := g.current == r && !r.done && r.sends == 1 && a.phase == quorum.Preparing && a.ballot == r.write.Ballot()
	isLeftOut := func(name string) bool { return !slices.Contains(a.nodes, name) }
	if isPresent && slices.ContainsFunc(r.write.Missing(), isLeftOut) {
		r.resend()
	}
	g.unlockAndRun()
}

// handleAnswer takes what an owner answers.
func (r *proposal) handleAnswer(to *phaseMessage, a *events.Answer) {
	g := r.register
	g.mu.Lock()
	if g.current == r && !r.done {
		before := r.verdict()
		r.write.Add(to.phase, to.ballot, a)
		readOnly := to.op == events.OpAccept && a.Status == events.StatusReadOnly
		if readOnly {
			r.mayStore--
		}
		switch verdict := r.verdict(); {
		case readOnly && r.mayStore == 0:
			r.fail(fmt.Errorf("%w: no owner has stored the write; nothing was done", events.ErrReadOnly))
		case isMapKey(g.key) && a.Status == events.StatusStaleMap:
			r.fail(fmt.Errorf("%w: %s goes by another one already", events.ErrStaleMap, a.Node))
		case verdict != before:
			r.advance(verdict)
		case verdict == quorum.Open && r.sends == 1 && to.phase == quorum.Preparing && r.write.Refused():
			r.resend() // the others' promises are needed after all
		}
	}
	g.unlockAndRun()
}
