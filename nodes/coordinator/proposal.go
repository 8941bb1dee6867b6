package coordinator

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"dht/events"
	"dht/events/quorum"
	"dht/nodes"
	"dht/nodes/placement"
)

// proposal is one write of a key that is under way: that of one request, or of several that
// are folded into one. It is guarded by its register's mutex.
type proposal struct {
	register *register
	m        *placement.Map
	owners   []string
	moved    bool // owners by an earlier map have to be heard, too
	need     int  // of them must agree
	requests []*request
	deadline time.Time
	write    *quorum.Write

	current   attempt   // what the owners are to store
	attempts  []attempt // of them those that may stand
	next      events.Version
	mayStore  int  // accept requests that were sent, less those that a read-only owner has refused
	needValue bool // the value that stands is wanted, of every owner

	unsent       *phaseMessage // yet to be sent
	message      phaseMessage  // in the present phase
	sends        int           // it was sent
	failedRounds int           // rounds
	timerID      int           // counts what is waited for
	stop         func() bool

	succeeded bool // the present record stands
	done      bool
}

// attempt is a record, and what it means to the requests that it stands.
type attempt struct {
	record  events.Record
	answers []events.Answer
	write   events.Version // see [origin]; zero: a client writes the record now
}

// newProposal begins the write of requests, which are of one level.
func newProposal(g *register, requests []*request) *proposal {
	c := g.proposer
	r := &proposal{register: g, requests: requests, deadline: requests[len(requests)-1].deadline, write: &quorum.Write{},
		stop: func() bool { return false }}
	r.useCurrentMap()
	last := g.prepared
	g.prepared = preparedBallot{}
	switch {
	case !slices.ContainsFunc(requests, func(q *request) bool { return !q.reads() }):
		r.read()
	case last.mapID == r.m.ID() && last.isFresh(c.Node.ExpiryNow()) && (!last.omitsValue || r.blind()) &&
		last.ballot == c.Node.Promised(g.key) && r.quorumIsUp() && r.evaluate(last.record, last.ballot):
		r.next = c.Node.Clock.Next()
		r.accept(last.ballot, true)
	default:
		r.prepare()
	}
	return r
}

// useCurrentMap lets the write go by the map that is in force now, unless it does.
func (r *proposal) useCurrentMap() {
	c := r.register.proposer
	view := c.Node.Members().View()
	if r.m != nil && r.m.ID() == view.Map.ID() {
		return
	}
	r.m = view.Map
	r.owners = ownersOf(r.m, r.register.key)
	level := r.requests[0].r.Level
	r.need = quorum.Needed(level, len(r.owners))
	group, before := quorum.Group{Nodes: r.owners, Need: r.need}, view.Before(r.register.key)
	if level == events.LevelOne { // the others get it afterwards
		group.Nodes, before = []string{c.Node.Name}, nil
	}
	if isMapKey(r.register.key) {
		before = nil
	}
	for i := range before {
		if level == events.LevelAll {
			before[i].Need = len(before[i].Nodes)
		}
	}
	before = slices.DeleteFunc(before, func(g quorum.Group) bool { return g.Need == 0 })
	r.moved = len(before) > 0
	r.write.SetGroups([]quorum.Group{group}, before)
}

// read asks for what is recorded: mostly the owners agree.
func (r *proposal) read() {
	r.write.Read()
	r.send(events.OpGet, events.Request{Raw: true})
}

// prepare begins a round.
func (r *proposal) prepare() {
	if isMapKey(r.register.key) && r.m.ID() != r.register.proposer.Node.Map().ID() {
		r.fail(fmt.Errorf("%w: it has changed meanwhile", events.ErrStaleMap))
		return
	}
	if r.useCurrentMap(); r.m.Copies() < 2 && !isMapKey(r.register.key) {
		r.fail(r.unreplicatedError())
		return
	}
	clock := r.register.proposer.Node.Clock
	b, err := clock.NextAfter(r.write.Heard())
	if err != nil {
		r.fail(err)
		return
	}
	r.write.Prepare(b)
	r.send(events.OpPrepare, events.Request{Version: b, Head: r.blind()})
}

// blind reports whether nobody needs the value that stands.
func (r *proposal) blind() bool {
	return !r.needValue && !slices.ContainsFunc(r.requests, func(q *request) bool { return !nodes.Blind(q.op, &q.r) })
}

// evaluate computes what the requests, one after the other, make of the record that
// stands; b is the version that is to be written. It reports whether they change it.
func (r *proposal) evaluate(stands events.Record, b events.Version) (changes bool) {
	now := r.register.proposer.Node.ExpiryNow()
	current, answers := stands, make([]events.Answer, len(r.requests))
	write := r.register.origin.of(&stands)
	for i, q := range r.requests {
		next, a, err := nodes.Evaluate(q.op, &q.r, current, b.Earlier(len(r.requests)-i), now)
		if err != nil {
			bytes := a.Bytes
			a = r.register.proposer.Node.Refuse(err)
			a.Bytes = bytes
		}
		if q.r.Update == events.UpdateRead && a.Status == events.StatusDeleted && write != a.Version {
			a.Before = write
		}
		if answers[i] = a; err == nil && next.Known() {
			if current, changes = next, true; !isBookkeeping(&q.r, &next) {
				write = events.Version{}
			}
		}
	}
	if !current.Live(now) {
		current = events.Record{Version: current.Version, Deleted: true}
	}
	if r.current = (attempt{current, answers, write}); changes {
		r.current.stamp(b)
	}
	return changes
}

// stamp makes v the version of what the last of the requests that change the record has
// written: that is what stands.
func (a *attempt) stamp(v events.Version) {
	last := a.record.Version
	a.record.Version = v
	for i := range a.answers {
		for _, named := range []*events.Version{&a.answers[i].Version, &a.answers[i].Before} {
			if *named == last {
				*named = v
			}
		}
	}
}

// accept asks the owners to store the present record under version b: it stays that of who
// has written it. effect says that the requests may have changed it.
func (r *proposal) accept(b events.Version, effect bool) {
	r.current.record = r.current.record.Under(b)
	r.write.Accept(b, effect)
	if effect {
		r.attempts = append(r.attempts, r.current)
	}
	record := &r.current.record
	r.send(events.OpAccept, events.Request{Value: record.Value, Version: b, Written: record.Written,
		Expires: record.Expires, Deleted: record.Deleted, Next: r.next, ID: r.requests[len(r.requests)-1].r.ID,
		Raw: effect && r.restores()})
}

// restores reports whether the write puts back what stood before an intent. Of a value that has ended meanwhile
// watchers must hear.
func (r *proposal) restores() bool {
	q := &r.requests[0].r
	return q.Restores() && r.current.record.Deleted == (q.Update == events.UpdateDelete)
}

// verdict says what has become of the phase. This node's own answer may be wanted for its
// value.
func (r *proposal) verdict() quorum.Verdict {
	v := r.write.Verdict()
	if v == quorum.Won && r.write.Lacks() && slices.Contains(r.write.Missing(), r.register.proposer.Node.Name) {
		return quorum.Open
	}
	return v
}

// advance goes on when a phase is decided.
func (r *proposal) advance(verdict quorum.Verdict) {
	switch {
	case verdict == quorum.Lost:
		r.retry()
	case r.write.Phase() == quorum.Reading && r.write.Lacks():
		r.needValue = true
		r.read()
	case r.write.Phase() == quorum.Reading:
		r.afterRead()
	case r.write.Phase() == quorum.Preparing && r.write.Lacks():
		r.needValue = true
		r.prepare()
	case r.write.Phase() == quorum.Preparing:
		r.afterPrepare()
	default:
		r.succeed()
	}
}

// afterRead returns what enough owners hold. A record that fewer hold is brought to the
// others as it is, for it may have been acknowledged, or read, before.
func (r *proposal) afterRead() {
	base, _ := r.write.Base()
	if r.isExpired(&base) {
		r.prepare()
		return
	}
	r.evaluate(base, base.Version)
	if r.write.Agreed() {
		r.succeed()
		return
	}
	r.next = events.Version{}
	r.accept(base.Version, false)
}

// afterPrepare computes the write on the newest record.
func (r *proposal) afterPrepare() {
	b := r.write.Ballot()
	r.next = r.register.proposer.Node.Clock.Next()
	base, basis := r.write.Base()
	ended := r.isExpired(&base)
	if ended { // its tombstone is written before anybody hears that it is gone
		base = events.Record{Version: base.Version, Deleted: true}
	}
	switch {
	case basis == quorum.Overtaken:
		r.fail(fmt.Errorf("%w: another write came in between", events.ErrUnknown))
	case basis == quorum.Own:
		i := slices.IndexFunc(r.attempts, func(a attempt) bool { return a.record.Version == base.Version })
		r.current = r.attempts[i]
		r.accept(b, true)
	case r.evaluate(base, b):
		r.accept(b, true)
	case !ended && !r.write.Attempted() && r.write.Agreed():
		r.succeed()
	case r.blind() && !r.current.record.Deleted: // then its value is to be written anew
		r.needValue = true
		r.prepare()
	default:
		r.accept(b, r.write.Attempted())
	}
}

// isExpired reports whether the time of the newest record has come, by this node's calendar or that of an owner.
func (r *proposal) isExpired(newest *events.Record) bool {
	return r.write.Ended() || newest.HasEnded(r.register.proposer.Node.ExpiryNow())
}

// retry begins another round in a while, as long as there is time.
func (r *proposal) retry() {
	c := r.register.proposer
	pause := min(minBackoff<<min(r.failedRounds, 8), maxBackoff)
	pause = pause/2 + time.Duration(c.Random(int64(pause/2)))
	r.failedRounds++
	hopeless := r.failedRounds > maxFailedRounds && !r.write.Attempted() && !r.quorumIsUp()
	if hopeless || !c.Node.Clock.Now().Add(pause).Before(r.deadline) {
		r.fail(r.timeoutError())
		return
	}
	r.after(pause, r.prepare)
}

// unreplicatedError is why there is no other round where each key has one owner by now.
func (r *proposal) unreplicatedError() error {
	if r.write.Attempted() {
		return fmt.Errorf("%w: by map %s nobody coordinates, and it may have been applied before",
			events.ErrUnknown, r.m.ID())
	}
	return fmt.Errorf("%w: by map %s nobody coordinates; nothing was done", events.ErrStaleMap, r.m.ID())
}

// timeoutError is why there was no time for another round.
func (r *proposal) timeoutError() error {
	if r.write.Attempted() {
		return fmt.Errorf("%w: too few of %s have answered in time; it may have been applied",
			events.ErrUnknown, strings.Join(r.owners, ", "))
	}
	return fmt.Errorf("%w: too few of %s have answered in time; nothing was done",
		events.ErrOwnerOffline, strings.Join(r.owners, ", "))
}

// fail answers every request with err.
func (r *proposal) fail(err error) {
	r.current.answers = make([]events.Answer, len(r.requests))
	for i := range r.current.answers {
		r.current.answers[i] = r.register.proposer.Node.Refuse(err)
	}
	r.complete()
}

// succeed answers the requests: what they have done stands.
func (r *proposal) succeed() {
	c, record, written := r.register.proposer, r.current.record, r.write.Phase() == quorum.Accepting
	one := r.requests[0].r.Level == events.LevelOne // others have promised nothing
	if written && !one && !r.next.IsZero() && r.write.Granted() {
		long := len(record.Value) > maxPreparedValue
		if long {
			record.Value = nil
		}
		r.register.prepared = preparedBallot{ballot: r.next, since: c.Node.ExpiryNow(), record: record, omitsValue: long,
			mapID: r.m.ID()}
	}
	if written && !r.current.write.IsZero() && (record.Deleted || record.IsIntent()) {
		r.register.origin = origin{record.Version, r.current.write}
	}
	r.succeeded = true
	r.complete()
	if written && one {
		r.replicate()
	}
}

// replicate brings what this node has stored to the other owners. Nobody waits for them.
func (r *proposal) replicate() {
	a, self := r.message, r.register.proposer.Node.Name
	a.r.Next = events.Version{}
	a.nodes = slices.DeleteFunc(slices.Clone(r.owners), func(name string) bool { return name == self })
	r.unsent = &a
}

func (r *proposal) complete() {
	r.stop()
	r.done, r.unsent = true, nil
	c := r.register.proposer
	for i := range r.current.answers {
		a := &r.current.answers[i]
		a.Node, a.Map, a.Owner = c.Node.Name, r.m.ID(), slices.Index(r.owners, c.Node.Name)+1
		if asked := r.requests[i].r.Map; asked != (events.MapID{}) { // it was begun by that one
			a.Map = asked
		}
		if a.Code == "" && !r.requests[i].r.Brief {
			a.Owners = r.write.Stored()
		}
	}
}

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
