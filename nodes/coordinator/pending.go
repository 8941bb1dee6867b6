package coordinator

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/events/cutoff"
	"dht/events/link"
	"dht/events/quorum"
	"dht/events/util/backoff"
	"dht/nodes/paxos"
	"dht/nodes/peers"
	"dht/nodes/placement"
)

// pending is a request that has no outcome yet.
//
// It is sent in rounds. The first round is of one of three kinds:
//
//   - A get of a key that Paxos replicates goes to a quorum of the owners. Only this kind sets need.
//   - A write of such a key goes to its coordinator, the owner that runs Paxos for it. Only this kind sets request.To.
//   - Any other request goes to all owners: the only one, or at copies = "every-match" several independent ones.
//
// Usually the first answers agree, and are the outcome. If not, a [quorum.Operation] determines further rounds. A
// request that has failed without effect may start again; see [pending.restart].
//
// A node that is slow to answer is at first passed over: the request fails early with [peers.ErrUnresponsive], and
// another owner takes its place. If too few owners remain, the request sets awaitsSlow and turns to the slow ones
// again, this time with the full timeout; see [slowRound] and [pending.retryAtSlowOwner]. At every-match no owner can
// take another's place; see [pending.skipSlow].
type pending struct {
	coord     *Coordinator
	op        events.Op
	request   events.Request
	begun     time.Time // when the first round was sent, or earlier
	deadline  time.Time // for retries
	fromBatch bool      // it continues an item of a [Batch], which does the retries
	reply     func(events.Answer, error)

	m          *placement.Map
	owners     []string // of the key; at several copies in the order in which they are tried
	need       int      // answers that must agree, for a quorum get
	redirects  []string // the coordinators to try after the first has failed; nil until then
	mapRetries int      // after refusals for a stale map
	awaitsSlow bool     // wait for slow nodes, because no others are left

	// The answers of a round arrive concurrently, and mu guards these fields against them. Between rounds only one
	// goroutine continues the request, and uses them without mu.
	mu             sync.Mutex
	answers        []nodeAnswer      // of the first round
	missing        int               // answers outstanding in the current round
	firstRoundOver bool              // further answers to it are ignored
	operation      *quorum.Operation // set if the first round does not decide
}

// newPending returns a request that has not been sent yet. within is how long the sender waits. If within is 0, the
// request carries no timeout (Left is 0), and the node's own timeout for writes limits the retries.
func (c *Coordinator) newPending(op events.Op, r events.Request, within time.Duration,
	reply func(events.Answer, error)) *pending {
	now := c.Node.Clock.Now()
	within = min(within, link.MaxWait)
	r.Left = within.Milliseconds()
	if within <= 0 {
		within = c.Node.Members().WriteTimeout(c.Timeout, now)
	}
	return &pending{coord: c, op: op, request: r, begun: now, deadline: now.Add(within), reply: reply}
}

// isQuorumGet reports whether p is a get of a key that Paxos replicates.
func (p *pending) isQuorumGet() bool { return p.need > 0 }

// nodeAnswer is a node's answer, or why there is none.
type nodeAnswer struct {
	node   string
	answer events.Answer
	err    error
}

// start sends the first round under the current map.
func (p *pending) start() {
	c := p.coord
	var buf [8]int

	// The coordinators that were left to try are those of the earlier map.
	if p.redirects != nil && p.m.ID() != c.Node.Map().ID() {
		p.redirects = nil
	}

	p.m = c.Node.Map()
	// A transaction that began under another map must not lock keys under this one.
	if paxos.IsLockOfAnotherMap(&p.request, p.m) {
		p.reply(c.Node.Refuse(ErrAborted), ErrAborted)
		return
	}

	owners := p.m.Owners(p.request.Key, buf[:0])
	p.request.Map = p.m.ID()
	p.request.To = ""
	p.need = 0

	switch {
	case !p.m.Copies().Replicated():
		p.owners = p.m.Names(owners)
		// A get may reply while it is still being sent to a slow owner. A write awaits every owner, so its value needs
		// no copy.
		if len(owners) > 1 {
			p.request.Key = bytes.Clone(p.request.Key)
		}
		p.sendToOwners(p.owners, false)
	case p.op == events.OpGet:
		p.need = quorum.Needed(p.request.Level, len(owners))
		firstOwner := p.m.NodeName(owners[0])
		p.owners = p.m.Names(c.router.Preferred(p.m, owners, peers.KindGet))
		if i := slices.Index(p.owners, c.Node.Name); i > 0 { // the local node costs no round trip
			copy(p.owners[1:i+1], p.owners[:i])
			p.owners[0] = c.Node.Name
		}

		asked := p.owners[:p.need]
		p.sendToOwners(asked, c.wouldGoUncounted(len(asked), firstOwner, slices.Contains(asked, firstOwner)))
	default:
		p.owners = p.m.Names(c.router.Preferred(p.m, owners, peers.KindWrite))
		p.coordinate(0)
	}
}

// startFromLocalAnswer is like start for a request whose first round has gone to the local node alone, under
// request.Map, and has returned answer.
func (p *pending) startFromLocalAnswer(answer events.Answer) {
	p.m = p.coord.Node.Map()
	p.owners = []string{p.coord.Node.Name}
	p.missing = 1
	p.request.Owner = 0 // that rank was the local node's, and later rounds go to others
	p.handleAnswer(nodeAnswer{node: p.coord.Node.Name, answer: answer})
}

// sendToOwners sends the request to some owners at once. If mustCount is set, the first of them counts the get in its
// statistics; see [Coordinator.wouldGoUncounted].
func (p *pending) sendToOwners(owners []string, mustCount bool) {
	p.answers = make([]nodeAnswer, 0, len(owners))
	p.missing = len(owners)
	p.firstRoundOver = false

	for i, name := range owners {
		r := p.request
		if p.isQuorumGet() {
			r.Head = r.Head || i > 0 // one copy of the value is enough
		} else {
			r.Owner = int32(i + 1) // owners is in the map's order, so the receiver need not compute its rank
		}
		r.Alone = mustCount && i == 0
		p.send(name, p.op, &r, p.handleAnswer)
	}
}

// wouldGoUncounted reports whether one of the owners that are asked for a quorum get must be told to count the get in
// its statistics, by [events.Request.Alone]. A get must count only once in the cluster. So an owner normally leaves the
// count to any owner that is up and precedes it in the map. If that owner is not asked, no node would count the get.
// An owner that is asked alone can always count it, since no other sees it.
func (c *Coordinator) wouldGoUncounted(asked int, firstOwner string, firstIsAsked bool) bool {
	return asked == 1 || !firstIsAsked && c.Node.Members().Up(firstOwner, c.Node.Clock.Now())
}

// coordinate sends a write to the first reachable owner from index i on. Once the write was sent, that owner may
// execute it. So another owner is tried only if the write was not sent, or was refused; see [pending.redirect].
func (p *pending) coordinate(i int) {
	name := p.owners[i]
	p.answers = nil
	p.missing = 1
	p.firstRoundOver = false

	p.coord.router.Node(name).Probe(func(err error) {
		if err != nil && !p.awaitsSlow && i+1 < len(p.owners) {
			p.coordinate(i + 1)
			return
		}

		p.request.To = name
		p.send(name, p.op, &p.request, func(s nodeAnswer) {
			if peers.WasNotSent(s.err) && i+1 < len(p.owners) {
				p.coordinate(i + 1)
				return
			}
			p.handleAnswer(s)
		})
	})
}

// send sends r to a node, or fails at once if the node is down. It repeats a get whose value did not fit into the
// reply. It also repeats a write that the node has refused as late, as long as the write's cutoff has not passed on the
// local clock.
func (p *pending) send(name string, op events.Op, r *events.Request, handle func(nodeAnswer)) {
	c := p.coord
	if name != c.Node.Name && c.isDown(name) {
		handle(nodeAnswer{node: name, err: &peers.NoAnswer{Cause: errDown}})
		return
	}

	reqs := []events.Request{*r}
	// Pass on only the time that remains.
	if r.Left > 0 {
		reqs[0].Left = max(1, p.deadline.Sub(c.Node.Clock.Now()).Milliseconds())

		if op.Writes() {
			reqs[0].Cutoff = c.Node.Cutoffs.Limit(r.Cutoff, peers.TimeLeft(&reqs[0]))
		}
	}

	if name == c.Node.Name {
		c.Proposer.Do(op, reqs, func(answers []events.Answer) { handle(nodeAnswer{name, answers[0], nil}) })
		return
	}

	// CanFailOver lets the request fail early if the node is slow, so that another owner can take it. That is possible
	// for a request to a coordinator (To is set), and for a quorum get. With several independent owners, a slow one can
	// only be skipped.
	e := &peers.Entry{Op: op, Request: &reqs[0], CanFailOver: (r.To != "" || p.isQuorumGet()) && !p.awaitsSlow}
	if !p.isQuorumGet() && len(p.owners) > 1 {
		e.OnSlow = func() { p.skipSlow(name) }
	}

	refetched := false
	resends := 0
	e.Done = func(_ string, a *events.Answer, err error) {
		switch {
		case err != nil:
			handle(nodeAnswer{node: name, err: err})
		case op == events.OpGet && isValueOmitted(a) && !refetched: // it shared its message with others
			refetched = true
			c.router.Node(name).Send(&peers.Entry{Op: op, Request: e.Request, Done: e.Done, OwnMessage: true})
		case a.MissedCutoff() && resends < cutoff.MaxResends && c.Node.Cutoffs.Allows(e.Request.Cutoff):
			resends++
			waited := c.Node.Clock.Now().Sub(p.begun)
			c.router.Node(name).Send(&peers.Entry{Op: op, Request: e.Request, Done: e.Done, Waited: waited})
		default:
			handle(nodeAnswer{name, *a, nil})
		}
	}
	c.router.Node(name).Send(e)
}

// handleAnswer continues the request after an answer of the first round.
func (p *pending) handleAnswer(s nodeAnswer) {
	switch replacement, endsRound := p.recordAnswer(s); {
	case replacement != "":
		p.send(replacement, p.op, &p.request, p.handleAnswer)
	case endsRound && !p.awaitsSlow && p.lacksQuorum():
		p.askSlowOwners()
	case endsRound:
		p.useAnswers()
	}
}

// useAnswers replies if the owners' answers decide the outcome, and otherwise begins the further rounds.
func (p *pending) useAnswers() {
	if a := p.agreed(); a != nil { // the common case
		p.reply(*a, nil)
		return
	}
	p.beginOperation()
}

// recordAnswer adds s to the first round. It returns the owner that must get the request now, if any, and whether s has
// ended the round.
func (p *pending) recordAnswer(s nodeAnswer) (replacement string, endsRound bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	wasSkipped := slices.ContainsFunc(p.answers, func(other nodeAnswer) bool { return other.node == s.node })
	if p.firstRoundOver || wasSkipped {
		return "", false
	}
	p.answers = append(p.answers, s)
	p.missing--

	// A quorum get replaces an owner that has failed by the next one. The owners are asked in order, and each that was
	// asked is either in answers or missing.
	nextOwner := len(p.answers) + p.missing
	if s.err != nil && p.isQuorumGet() && nextOwner < len(p.owners) {
		p.missing++
		return p.owners[nextOwner], false
	}

	p.firstRoundOver = p.missing == 0
	return "", p.firstRoundOver
}

// lacksQuorum reports whether a quorum get has fewer answers than it needs.
func (p *pending) lacksQuorum() bool {
	given := 0
	for i := range p.answers {
		if p.answers[i].err == nil {
			given++
		}
	}
	return given < p.need
}

// skipSlow stops waiting for a slow owner at copies = "every-match" if another owner has returned the value. It records
// a timeout as that owner's answer, so handleAnswer must ignore the real one.
func (p *pending) skipSlow(name string) {
	p.mu.Lock()
	has := func(s nodeAnswer) bool { return s.err == nil && s.answer.Status == events.StatusFound }
	canSkip := p.op == events.OpGet && !p.firstRoundOver && slices.ContainsFunc(p.answers, has)
	p.mu.Unlock()

	if canSkip {
		p.handleAnswer(nodeAnswer{node: name, err: errSlow})
	}
}

// agreed returns the answer of the only owner, or of a quorum that agrees. It returns nil if that does not decide the
// outcome.
func (p *pending) agreed() (best *events.Answer) {
	if !p.isQuorumGet() {
		// At every-match the owners write independently, so package quorum has to compare their answers.
		if len(p.answers) != 1 || p.answers[0].err != nil || !isFinal(&p.answers[0].answer) {
			return nil
		}
		return &p.answers[0].answer
	}

	for i := range p.answers {
		s := &p.answers[i]
		if s.err != nil {
			continue
		}

		// Settled also checks the answer itself, so even the first answer goes through it, paired with itself. That
		// check fails if the value has expired, or if the answer names an earlier owner.
		if !quorum.Settled(cmp.Or(best, &s.answer), &s.answer) {
			return nil
		}

		// Only one owner is asked for the value, so prefer its answer.
		if best == nil || len(s.answer.Value) > len(best.Value) {
			best = &s.answer
		}
	}
	if p.lacksQuorum() {
		return nil
	}
	return best
}

// beginOperation passes the first answers to package quorum, which determines the further rounds.
func (p *pending) beginOperation() {
	c := p.coord
	// Without a coordinator, an update that only reads continues as a get, which consults the earlier owners.
	if r := p.request; r.Update == events.UpdateRead && r.To == "" && r.Fence.IsZero() {
		p.op = events.OpGet
		p.request = events.Request{Key: r.Key, Head: r.Head, Raw: r.Raw, Level: r.Level, Map: r.Map, Left: r.Left,
			Route: r.Route}
	}

	q := quorum.Question{Op: p.op, Nodes: c.Node.Members().View().Names(), Owners: p.owners, Map: p.request.Map,
		Need: p.need, Late: func() bool { return quorum.IsLate(p.begun, c.Node.Clock.Now()) }}
	// If the answers to a quorum get differ, a coordinator completes the get, so the operation needs to know which
	// nodes to try. If the request was sent to a coordinator, only that node's answer counts.
	switch {
	case p.isQuorumGet() && p.redirects != nil:
		q.Coordinators = p.redirects
	case p.isQuorumGet():
		q.Coordinators = c.router.Coordinators(p.m, p.request.Key)
	case p.request.To != "":
		q.Owners = []string{p.request.To}
	}

	p.operation = quorum.Begin(q, p.request)
	for i := range p.answers {
		p.addToTally(&p.answers[i])
	}
	p.advance()
}

// addToTally passes one node's answer or failure to the operation.
func (p *pending) addToTally(s *nodeAnswer) {
	if s.err != nil {
		op := p.operation.Ask().Op
		// This kind of update only reads, so a missing answer does not leave a write in doubt.
		if p.request.Update == events.UpdateRead {
			op = events.OpGet
		}
		err := peers.NoAnswerError(s.node, op, s.err)
		if op.Writes() && peers.IsOverdue(s.err) {
			err = p.coord.Node.NameSlowDisk(err, s.node)
		}
		p.operation.Tally().NoAnswer(s.node, err)
		return
	}
	p.operation.Tally().Add(s.answer)
}

// advance sends the operation's next round, or completes the request.
func (p *pending) advance() {
	if !p.operation.Next() {
		if outcome := p.operation.Outcome(); !p.restart(outcome) {
			p.finish(outcome)
		}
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

// finish replies with the outcome, in the form that [Coordinator.Do] promises.
func (p *pending) finish(o quorum.Outcome) {
	a := o.Winner
	err := o.Err
	// An absent key is no error for the callers of Do.
	if errors.Is(err, events.ErrNotFound) {
		err = nil
		if a.Status == "" {
			a = events.Answer{Node: p.owners[0], Status: events.StatusAbsent, Map: p.m.ID()}
		}
	}

	// A coordinator names the owners that have stored a write. Without one, they are those with the winning status.
	if err == nil && p.op.Writes() && len(a.Owners) == 0 {
		for i := range o.Answers {
			if o.Answers[i].Status == a.Status {
				a.Owners = append(a.Owners, o.Answers[i].Node)
			}
		}
	}
	p.reply(a, err)
}

// restart sends a request again if it has failed without effect and may still succeed. It reports whether it did.
//
//	cause of the failure                     the request is sent again           by
//	a node has another map                   under the current map               retryAfterRefusal
//	an intent locks the key                  once its resolution has begun       retryAfterRefusal
//	the coordinator reaches too few owners   to the next coordinator, once       redirect
//	a slow owner was passed over             with the full timeout, once         retryAtSlowOwner
//
// A [Batch] handles the first two causes itself.
func (p *pending) restart(o quorum.Outcome) bool {
	if !p.fromBatch && isStaleMapRefusal(o.Err) && p.retryAfterRefusal() {
		return true
	}

	// The key is locked by an intent, the pending write of a transaction, that is left over from an earlier map. No
	// node makes the request wait for such an intent, so resolve it here and retry.
	if !p.fromBatch && o.AwaitsIntent() {
		p.coord.Proposer.Resolve(bytes.Clone(p.request.Key))
		if p.retryAfterRefusal() {
			return true
		}
	}

	return p.redirect(o.Err) || p.retryAtSlowOwner(o.Err)
}

// retryAfterRefusal restarts a request that was refused without effect, as during a map change. It restarts at once if
// the node has a newer map by now, and otherwise after a pause. It reports false if time has run out.
func (p *pending) retryAfterRefusal() bool {
	c := p.coord
	p.begun = c.Node.Clock.Now()
	if p.m.ID() != c.Node.Map().ID() {
		p.start()
		return true
	}

	pause := backoff.Delay(minMapRetry, maxMapRetry, p.mapRetries)
	p.mapRetries++
	if c.Context.Err() != nil || c.Node.Clock.Now().Add(pause).After(p.deadline) {
		return false
	}
	c.Proposer.After(pause, p.start)
	return true
}

// retryAtSlowOwner restarts a request that has failed only because it passed over a slow owner, and reports whether it
// did. ErrUnresponsive shows that an owner was slow, and ErrOwnerOffline that nothing was done.
func (p *pending) retryAtSlowOwner(err error) bool {
	if p.awaitsSlow || !errors.Is(err, peers.ErrUnresponsive) || !errors.Is(err, events.ErrOwnerOffline) {
		return false
	}

	p.awaitsSlow = true
	// The request of a batch is not started again, which might reorder it. Only its further rounds are repeated.
	if p.fromBatch {
		p.beginOperation()
	} else {
		p.start()
	}
	return true
}
