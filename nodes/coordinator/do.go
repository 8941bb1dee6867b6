package coordinator

import (
	"bytes"
	"errors"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes/placement"
)

// Do brings one request to its outcome, whoever owns its key: the sender need not know. reply
// is called once, when the request is decided, maybe before Do returns; it must not block. No
// request waits for another one, and so replies come in any order.
//
// The answer is final. Its status is stored, found, deleted, absent or unchanged, and err nil;
// or err says why not, and wraps an [events.Code]: [events.ErrUnknown] where a write may have
// been applied, any other where it surely was not. Version is what stands by now, Node who says
// so, Owners who has stored a write.
//
// A connection that carries numbered requests calls it for each as it comes:
//
//	c.Do(op, request, left, func(a events.Answer, err error) {
//		if err != nil {
//			a = node.Refuse(err)
//		}
//		connection.reply(number, a)
//	})
//
// The bytes of r must not change until the reply. within is the time that the sender still waits; 0 is the usual. Who
// asks bounds how much he has under way: each answer may hold a value of [events.MaxValue] bytes. An ID names one
// request only, and is best left out: what is handed to Do is run once.
func (c *Coordinator) Do(op events.Op, r events.Request, within time.Duration, reply func(events.Answer, error)) {
	if err := ValidateRequest(&r); err != nil {
		reply(c.Node.Refuse(err), err)
		return
	}
	if !c.doLocally(op, &r, within, reply) {
		c.newPending(op, r, within, reply).start()
	}
}

func (c *Coordinator) newPending(op events.Op, r events.Request, within time.Duration,
	reply func(events.Answer, error)) *pending {
	if r.Left = min(within, maxTimeout).Milliseconds(); within <= 0 {
		within = c.Timeout
	}
	within = min(within, maxTimeout)
	return &pending{coord: c, op: op, request: r, deadline: c.Node.Clock.Now().Add(within), reply: reply}
}

// maxTimeout is how long a sender may wait at most.
const maxTimeout = time.Minute

// pending is one request on its way to its outcome.
type pending struct {
	coord    *Coordinator
	op       events.Op
	request  events.Request
	deadline time.Time // it is not begun again afterwards
	noRetry  bool      // it is not begun again at all
	reply    func(events.Answer, error)

	m          *placement.Map // that it goes by
	owners     []string       // of the key; at several copies in the order in which they are asked
	need       int            // of them must say the same; 0: all count
	mapRetries int            // for whether nodes go by the same map

	mu        sync.Mutex        // guards what follows
	answers   []nodeAnswer      // of the nodes that were asked first
	missing   int               // answers to what is asked at the moment
	decided   bool              // the first answers were enough, or have to be
	waitAll   bool              // who is silent is waited for: there is nobody else
	operation *quorum.Operation // where the first answers are not the outcome
}

// nodeAnswer is what a node has answered, or why it has not.
type nodeAnswer struct {
	node   string
	answer events.Answer
	err    error
}

// start asks by the map that is in force.
func (p *pending) start() {
	c := p.coord
	var room [8]int
	p.m = c.Node.Map()
	owners := p.m.Owners(p.request.Key, room[:0])
	p.request.Map, p.request.To, p.need = p.m.ID(), "", 0
	switch {
	case p.m.Copies() <= 1:
		if p.owners = p.m.Names(owners); len(owners) > 1 {
			p.request.Key = bytes.Clone(p.request.Key) // one may be asked when others have answered
		}
		p.sendToOwners(p.owners)
	case p.op == events.OpGet:
		p.need = quorum.Needed(p.request.Level, len(owners))
		p.owners = p.m.Names(c.preferred(p.m, owners, kindGet))
		if i := slices.Index(p.owners, c.Node.Name); i > 0 { // it has no way to go
			copy(p.owners[1:i+1], p.owners[:i])
			p.owners[0] = c.Node.Name
		}
		p.sendToOwners(p.owners[:p.need])
	default:
		p.owners = p.m.Names(c.preferred(p.m, owners, kindWrite))
		p.coordinate(0)
	}
}

// sendToOwners puts the request to some owners at once.
func (p *pending) sendToOwners(owners []string) {
	p.answers, p.missing, p.decided = make([]nodeAnswer, 0, len(owners)), len(owners), false
	for i, name := range owners {
		r := p.request
		if p.need == 0 {
			r.Owner = int32(i + 1)
		}
		r.Head, r.Alone = r.Head || p.need > 0 && i > 0, p.need == 1 // one value is enough
		p.send(name, p.op, &r, p.handleAnswer)
	}
}

// coordinate lets the first owner run a write that can be reached, from number i on: there is no
// second one, once it was sent.
func (p *pending) coordinate(i int) {
	name := p.owners[i]
	p.answers, p.missing, p.decided = nil, 1, false
	p.coord.Proposer.router.node(name).probe(func(err error) {
		if err != nil && !p.waitAll && i+1 < len(p.owners) {
			p.coordinate(i + 1)
			return
		}
		p.request.To = name
		p.send(name, p.op, &p.request, func(s nodeAnswer) {
			if none := (*NoAnswer)(nil); errors.As(s.err, &none) && !none.Sent && i+1 < len(p.owners) {
				p.coordinate(i + 1)
				return
			}
			p.handleAnswer(s)
		})
	})
}

// send asks a node, unless that is in vain.
func (p *pending) send(name string, op events.Op, r *events.Request, take func(nodeAnswer)) {
	c := p.coord
	done := func(a events.Answer, err error) { take(nodeAnswer{name, a, err}) }
	switch {
	case name == c.Node.Name:
		c.Proposer.Do(op, []events.Request{*r}, func(answers []events.Answer) { done(answers[0], nil) })
	case c.isDown(name):
		done(events.Answer{}, &NoAnswer{Cause: errDown})
	default:
		e := &entry{op: op, request: *r, done: done, canFailOver: (r.To != "" || p.need > 0) && !p.waitAll}
		if p.need == 0 && len(p.owners) > 1 {
			e.onLate = func() { p.skipLate(name) }
		}
		if op == events.OpGet {
			e.done = func(a events.Answer, err error) {
				if err == nil && isValueOmitted(&a) { // beside others
					c.Proposer.router.node(name).send(&entry{op: op, request: e.request, done: done, alone: true})
					return
				}
				done(a, err)
			}
		}
		c.Proposer.router.node(name).send(e)
	}
}

// handleAnswer notes what one of the first nodes has said. Where enough must say the same another owner
// takes the place of who is silent.
func (p *pending) handleAnswer(s nodeAnswer) {
	p.mu.Lock()
	again := slices.ContainsFunc(p.answers, func(other nodeAnswer) bool { return other.node == s.node }) // see late
	if p.decided || again {
		p.mu.Unlock()
		return
	}
	p.answers = append(p.answers, s)
	if next := len(p.answers) + p.missing - 1; s.err != nil && next < len(p.owners) && p.need > 0 {
		p.mu.Unlock()
		p.send(p.owners[next], p.op, &p.request, p.handleAnswer)
		return
	}
	p.missing--
	silent := p.slowNodesToAwait()
	p.decided = p.missing == 0
	decided := p.decided
	p.mu.Unlock()
	for _, name := range silent {
		p.send(name, p.op, &p.request, p.handleAnswer)
	}
	if !decided {
		return
	}
	if a := p.agreed(); a != nil { // and mostly that is all
		p.reply(*a, nil)
		return
	}
	p.decide()
}

// slowNodesToAwait lists those that were only silent for a moment, and have to be heard after all, once: all have answered who
// could take their place, and are too few. mu must be held.
func (p *pending) slowNodesToAwait() (silent []string) {
	given := 0
	for i := range p.answers {
		if s := &p.answers[i]; s.err == nil {
			given++
		} else if errors.Is(s.err, errUnresponsive) {
			silent = append(silent, s.node)
		}
	}
	if p.missing > 0 || p.op != events.OpGet || given >= p.need || p.waitAll {
		return nil
	}
	p.waitAll, p.missing = true, len(silent)
	p.answers = slices.DeleteFunc(p.answers, func(s nodeAnswer) bool { return slices.Contains(silent, s.node) })
	return silent
}

// skipLate does without an owner that is silent where each rule acts alone, and another one has the value.
func (p *pending) skipLate(name string) {
	p.mu.Lock()
	has := func(s nodeAnswer) bool { return s.err == nil && s.answer.Status == events.StatusFound }
	if p.op != events.OpGet || p.decided || !slices.ContainsFunc(p.answers, has) {
		p.mu.Unlock()
		return
	}
	p.mu.Unlock()
	p.handleAnswer(nodeAnswer{node: name, err: &NoAnswer{Sent: true, Overdue: true, Cause: errUnresponsive}})
}

// agreed is the answer of the only owner, or that of all where they hold the same; nil where it
// takes more to know the outcome.
func (p *pending) agreed() (first *events.Answer) {
	given := 0
	for i := range p.answers {
		s := &p.answers[i]
		if s.err != nil {
			continue
		}
		if !isFinal(&s.answer) || p.need > 0 && s.answer.HasEnded() || first != nil && s.answer.Under() != first.Under() {
			return nil
		}
		if given++; first == nil || len(s.answer.Value) > len(first.Value) {
			first = &s.answer
		}
	}
	if given < max(p.need, 1) || p.need == 0 && len(p.answers) > 1 {
		return nil
	}
	return first
}

// decide lets quorum say what the answers amount to, and what to ask next.
func (p *pending) decide() {
	c := p.coord
	q := quorum.Question{Op: p.op, Nodes: c.Node.Members().View().Names(), Owners: p.owners, Map: p.request.Map,
		Need: p.need}
	switch {
	case p.need > 0:
		q.Coordinators = c.coordinators(p.m, p.request.Key)
	case p.request.To != "":
		q.Owners = []string{p.request.To}
	}
	p.operation = quorum.Begin(q, p.request)
	for i := range p.answers {
		p.addToTally(&p.answers[i])
	}
	p.advance()
}

// addToTally gives the operation what one node has answered, or why it has not.
func (p *pending) addToTally(s *nodeAnswer) {
	if s.err != nil {
		op := p.operation.Ask().Op
		if p.request.Update == events.UpdateRead {
			op = events.OpGet
		}
		p.operation.Tally().NoAnswer(s.node, NoAnswerError(s.node, op, s.err))
		return
	}
	p.operation.Tally().Add(s.answer)
}

// advance asks what the operation wants to know, until its outcome stands.
func (p *pending) advance() {
	if !p.operation.Next() {
		p.complete(p.operation.Outcome())
		return
	}
	ask := p.operation.Ask()
	p.missing = len(ask.Nodes)
	if p.missing == 0 {
		p.advance()
		return
	}
	for _, name := range slices.Clone(ask.Nodes) {
		p.send(name, ask.Op, ask.Request, func(s nodeAnswer) {
			p.mu.Lock()
			p.addToTally(&s)
			p.missing--
			missing := p.missing
			p.mu.Unlock()
			if missing == 0 {
				p.advance()
			}
		})
	}
}

// complete replies, unless nodes do not go by the same map yet.
func (p *pending) complete(o quorum.Outcome) {
	if !p.noRetry && isRefusal(o.Err) && p.retry() {
		return
	}
	if errors.Is(o.Err, errUnresponsive) && errors.Is(o.Err, events.ErrOwnerOffline) && !p.waitAll {
		p.waitAll = true // nothing was done, and there is nobody else: who was silent for a moment is waited for
		if p.noRetry {
			p.decide()
		} else {
			p.start()
		}
		return
	}
	a, err := o.Winner, o.Err
	if errors.Is(err, events.ErrNotFound) {
		err = nil
		if a.Status == "" {
			a = events.Answer{Node: p.owners[0], Status: events.StatusAbsent, Map: p.m.ID()}
		}
	}
	if err == nil && p.op.Writes() && len(a.Owners) == 0 {
		for i := range o.Answers {
			if o.Answers[i].Status == a.Status {
				a.Owners = append(a.Owners, o.Answers[i].Node)
			}
		}
	}
	p.reply(a, err)
}

// retry begins anew what was refused for its map: nothing of it was done. It reports false when
// there is no time left for that.
func (p *pending) retry() bool {
	c := p.coord
	if p.m.ID() != c.Node.Map().ID() {
		p.start()
		return true
	}
	pause := min(minMapRetry<<min(p.mapRetries, 8), maxMapRetry)
	p.mapRetries++
	if c.Context.Err() != nil || c.Node.Clock.Now().Add(pause).After(p.deadline) {
		return false
	}
	c.Proposer.After(pause, p.start)
	return true
}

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

// collector waits for the answers to the entries of one message. Safe for concurrent use.
type collector struct {
	reply       func([]events.Answer)
	part        func([]events.Answer) // gets what there is when others take long; may be nil
	placeholder events.Answer         // stands there for what is missing
	after       func(d time.Duration, f func()) (stop func() bool)

	mu        sync.Mutex // guards what follows
	answers   []events.Answer
	missing   int
	unflushed bool        // there are answers that part has not got
	stop      func() bool // nil as long as nobody waits for others
}

// partAfter is how long answers wait for those to other entries of their message.
const partAfter = 20 * time.Millisecond

func (g *collector) add(i int, a events.Answer) {
	g.mu.Lock()
	g.answers[i] = a
	g.missing--
	whole := g.missing == 0
	switch {
	case whole && g.stop != nil:
		g.stop()
	case !whole && g.part != nil && !g.unflushed:
		g.unflushed, g.stop = true, g.after(partAfter, g.flush)
	}
	g.mu.Unlock()
	if whole {
		g.reply(g.answers)
	}
}

// flush hands over what there is.
func (g *collector) flush() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.missing == 0 {
		return
	}
	g.unflushed = false
	answers := slices.Clone(g.answers)
	for i := range answers {
		if answers[i].Status == "" {
			answers[i] = g.placeholder
		}
	}
	g.part(answers)
}
