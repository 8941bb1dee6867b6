package coordinator

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes"
	"dht/nodes/placement"
)

// ProposerOptions make rounds. Node and Peer are needed.
type ProposerOptions struct {
	Node *nodes.Node
	Peer func(name string) Peer // another node of the map

	// Missed gets a key when an owner has not stored what it was asked to: it may lack the
	// newest record from then on. It must not block. May be nil.
	Missed func(key []byte)

	Timeout time.Duration // what a write may take; 0: 2 s
	// After calls f once, after d, unless it is stopped before. nil: [time.AfterFunc]
	After func(d time.Duration, f func()) (stop func() bool)
	// Random is a whole number below n, by which nodes that disturb each other are kept from
	// going on doing so. nil: math/rand/v2
	Random func(n int64) int64
}

// Proposer run writes where keys have several copies: those that name this node as the
// coordinator. One write of a key is run at a time; what waits meanwhile is folded into
// the next one. Package quorum says what answers amount to, the owners decide by
// themselves what they promise and store. Safe for concurrent use.
type Proposer struct {
	ProposerOptions
	dedup    *dedupCache
	applying atomic.Bool // another cluster map is being decided on
	router   *router
	engine   *Coordinator // resolves intents, whoever owns their keys

	mu        sync.Mutex // guards what follows
	registers map[string]*register
	idle      []*register // the longest idle first; they keep what makes the next write cheap
	waiting   int         // requests
	bytes     int         // of their keys and values
}

const (
	maxRequests  = 16_384   // that wait for their rounds
	maxBytes     = 64 << 20 // of their values
	maxIdle      = 16_384   // keys whose next write is cheap
	writeTimeout = 2 * time.Second
)

// NewProposer returns rounds for a node's writes.
func NewProposer(o ProposerOptions) *Proposer {
	o = o.withDefaults()
	c := &Proposer{ProposerOptions: o, dedup: newDedupCache(o), registers: map[string]*register{}}
	c.router = newRouter(&o, c.peer)
	c.engine = New(Options{Context: context.Background(), Node: o.Node, Peer: o.Peer, Proposer: c, Timeout: o.Timeout})
	return c
}

// Do answers a message as [nodes.Node.Do] does, and runs what names this node as its
// coordinator, or names nobody and has this node as first owner.
func (c *Proposer) Do(op events.Op, reqs []events.Request, reply func([]events.Answer)) {
	c.DoInParts(op, reqs, "", nil, reply)
}

// DoInParts is Do for who need not have all answers at once: when some take longer than the others,
// part gets what there is by then. What is missing is left to this node, and comes later. message names
// the message where its sender has given the requests no ids: if it is sent again it has the same name.
func (c *Proposer) DoInParts(op events.Op, reqs []events.Request, message string, part, reply func([]events.Answer)) {
	if !c.coordinate(op, reqs, part, reply) {
		c.doOnce(op, reqs, message, reply, c.Node.Do)
	}
}

// DoUnbounded is to [nodes.Node.DoUnbounded] what Do is to [nodes.Node.Do].
func (c *Proposer) DoUnbounded(op events.Op, reqs []events.Request, room []events.Answer, reply func([]events.Answer)) {
	switch {
	case c.coordinate(op, reqs, nil, reply):
	case haveIDs(reqs):
		c.doOnce(op, reqs, "", reply, func(op events.Op, reqs []events.Request, reply func([]events.Answer)) {
			c.Node.DoUnbounded(op, reqs, nil, reply)
		})
	default:
		c.Node.DoUnbounded(op, reqs, room, reply)
	}
}

// coordinates reports whether this node is to run r.
func (c *Proposer) coordinates(m *placement.Map, op events.Op, r *events.Request) bool {
	if r.To != "" {
		return r.To == c.Node.Name
	}
	if op == events.OpGet {
		return false
	}
	var room [8]int
	return m.NodeName(m.Owners(r.Key, room[:0])[0]) == c.Node.Name
}

// coordinate answers a message of which some entries are to be coordinated here, and the others
// left; it reports false when there is no such entry. Where keys have one copy by now that is only
// a write which was sent before: it may have been begun.
func (c *Proposer) coordinate(op events.Op, reqs []events.Request, part, reply func([]events.Answer)) bool {
	m := c.Node.Map()
	if m.Copies() < 2 && (reqs[0].Sent == 0 || reqs[0].To == "") || !op.Writes() && op != events.OpGet ||
		!slices.ContainsFunc(reqs, func(r events.Request) bool { return c.coordinates(m, op, &r) }) {
		return false
	}
	begun := c.Node.Clock.Now()
	all := &collector{answers: make([]events.Answer, len(reqs)), missing: len(reqs), part: part, after: c.After,
		placeholder: events.Answer{Node: c.Node.Name, Status: events.StatusLeft, To: c.Node.Name, Map: m.ID()}}
	all.reply = func(answers []events.Answer) {
		c.Node.RecordAnswers(op, reqs, answers, begun)
		reply(answers)
	}
	c.router.cork.during(func() { c.runEntries(m, op, reqs, 0, all) })
	return true
}

// runEntries runs the entries from one on. What stands behind a rename sees what that has done.
func (c *Proposer) runEntries(m *placement.Map, op events.Op, reqs []events.Request, from int, all *collector) {
	for i := from; i < len(reqs); i++ {
		switch r := &reqs[i]; {
		case !c.coordinates(m, op, r):
			c.Node.Do(op, reqs[i:i+1], func(answers []events.Answer) { all.add(i, answers[0]) })
		case r.Update == events.UpdateRename:
			c.write(m, op, r, i, func(a events.Answer) {
				c.runEntries(m, op, reqs, i+1, all)
				all.add(i, a)
			})
			return
		default:
			c.write(m, op, r, i, func(a events.Answer) { all.add(i, a) })
		}
	}
}

// write runs one request, entry i of its message, once in this node's life: who sends it
// again gets the same answer. That comes before all else: a copy that is too late by now
// says nothing of what became of the first one.
func (c *Proposer) write(m *placement.Map, op events.Op, r *events.Request, i int, reply func(events.Answer)) {
	if op.Writes() && len(r.ID) > 0 {
		first := reply
		end, run := c.dedup.begin(nameAt(r, i), 1, r.Sent != 0, func(answers []events.Answer) { first(answers[0]) })
		if !run {
			return
		}
		reply = func(a events.Answer) { end([]events.Answer{a}) }
	}
	if err := c.admit(m, op, r); err != nil {
		reply(c.Node.Refuse(err))
		return
	}
	q := &request{op: op, r: *r, reply: reply, deadline: c.deadline(r)}
	// Its sender's buffers are used again when it is answered; an owner may be slower.
	q.r.Key, q.r.Value, q.r.Other = bytes.Clone(r.Key), bytes.Clone(r.Value), bytes.Clone(r.Other)
	q.r.Level, q.r.Expires = cmp.Or(r.Level, events.LevelQuorum), c.Node.Expires(r)
	if r.Update == events.UpdateRename && !bytes.Equal(r.Key, r.Other) {
		(&rename{proposer: c, m: m, q: q}).read()
		return
	}
	c.enqueue(q)
}

// replyMargin is the time that an outcome has to reach whoever waits for it, or a tenth of
// what he gives, if that is less.
const replyMargin = 100 * time.Millisecond

// deadline is when r must have its outcome: who asked is to hear it.
func (c *Proposer) deadline(r *events.Request) time.Time {
	now, within := c.Node.Clock.Now(), c.Timeout-min(c.Timeout/10, replyMargin)
	if r.Left != 0 {
		left := time.Duration(min(r.Left, within.Milliseconds()+replyMargin.Milliseconds())) * time.Millisecond
		within = min(within, left-min(left/10, replyMargin))
	}
	return now.Add(within)
}

// enqueue lets a request wait for its round.
func (c *Proposer) enqueue(q *request) {
	g, err := c.register(q)
	if err != nil {
		q.reply(c.Node.Refuse(err))
		return
	}
	g.add(q)
}

func (c *Proposer) admit(m *placement.Map, op events.Op, r *events.Request) error {
	if err := c.Node.Admit(op, r); err != nil {
		return err
	}
	if m.Copies() < 2 {
		return fmt.Errorf("%w: at copies = %s nobody coordinates", events.ErrBadRequest, m.Copies())
	}
	if m.Ordinal(m.Index(c.Node.Name), r.Key) == 0 {
		return fmt.Errorf("%w: %s owns nothing of this key and cannot coordinate it", events.ErrRefused, c.Node.Name)
	}
	if op != events.OpUpdate {
		return nil
	}
	if err := nodes.ValidateReplicatedUpdate(r); err != nil || r.Update != events.UpdateRename {
		return err
	}
	return checkRename(m, r)
}

// register finds the register of a key, and makes room for one more request.
func (c *Proposer) register(q *request) (*register, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting >= maxRequests || c.bytes+len(q.r.Value) > maxBytes {
		return nil, fmt.Errorf("%w: %s has %d writes under way", events.ErrBusy, c.Node.Name, c.waiting)
	}
	c.waiting++
	c.bytes += len(q.r.Value)
	g := c.registers[string(q.r.Key)]
	if g == nil {
		g = &register{proposer: c, key: q.r.Key}
		c.registers[string(q.r.Key)] = g
	}
	g.users++
	return g, nil
}

// release gives back the room of requests that are answered, and forgets registers
// that were not used for the longest time.
func (c *Proposer) release(g *register, requests []*request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, q := range requests {
		c.waiting--
		c.bytes -= len(q.r.Value)
	}
	if g.users -= len(requests); g.users > 0 {
		return
	}
	if !g.idle {
		g.idle = true
		c.idle = append(c.idle, g)
	}
	for len(c.idle) > maxIdle {
		last := c.idle[0]
		c.idle[0], c.idle = nil, c.idle[1:]
		if last.idle = false; last.users == 0 {
			delete(c.registers, string(last.key))
		}
	}
}

// send sends one request to a node.
func (c *Proposer) send(node string, e *entry) {
	if !isMapKey(e.request.Key) {
		c.router.node(node).send(e)
		return
	}
	c.peer(node).Send(e.op, []events.Request{e.request}, func(answers []events.Answer, err error) { // it goes alone
		if err != nil {
			e.done(events.Answer{}, err)
			return
		}
		e.done(answers[0], nil)
	})
}

func (c *Proposer) peer(node string) Peer {
	if node == c.Node.Name {
		return self{c.Node}
	}
	return c.Peer(node)
}

// self is this node, asked as others are.
type self struct{ node *nodes.Node }

func (s self) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	s.node.Do(op, reqs, func(answers []events.Answer) { done(answers, nil) })
}

func (o ProposerOptions) withDefaults() ProposerOptions {
	if o.Timeout <= 0 {
		o.Timeout = writeTimeout
	}
	if o.After == nil {
		o.After = func(d time.Duration, f func()) func() bool { return time.AfterFunc(d, f).Stop }
	}
	if o.Missed == nil {
		o.Missed = func([]byte) {}
	}
	if o.Random == nil {
		o.Random = rand.Int64N
	}
	return o
}

// request is one request that waits for its round, or takes part in it.
type request struct {
	op       events.Op
	r        events.Request
	deadline time.Time
	reply    func(events.Answer)
}

func (q *request) reads() bool {
	return q.op == events.OpGet || q.r.Update == events.UpdateRead || q.r.Update == events.UpdateRename
}

// register is one key that this node coordinates.
type register struct {
	proposer *Proposer
	key      []byte

	users int  // requests; guarded by rounds.mu
	idle  bool // among the idle ones; guarded by rounds.mu

	mu       sync.Mutex // guards what follows, and the run
	waiting  []*request
	current  *proposal // nil: nothing is under way
	prepared preparedBallot
	blocker  blocker
	origin   origin
}

// preparedBallot is what lets the next write of a key do without a round of promises: the owners
// have given theirs with the last one.
type preparedBallot struct {
	ballot     events.Version // that was promised; zero: none
	since      time.Time      // on the expiry clock, which counts sleep
	record     events.Record  // that stands
	omitsValue bool           // its value is too long to be kept
	mapID      events.MapID
}

// isFresh reports whether the stamp still says when a record is written that gets it now.
func (l *preparedBallot) isFresh(now time.Time) bool { return now.Sub(l.since) < preparedFor }

const (
	maxCombined      = 256
	preparedFor      = 3 * time.Second
	maxPreparedValue = 1 << 10 // bytes of a value that is kept for the next write
)

// add lets a request take part in the next write.
func (g *register) add(q *request) {
	g.mu.Lock()
	g.waiting = append(g.waiting, q)
	g.unlockAndRun()
}

// unlockAndRun releases mu, and then does what was decided under it: it replies, and asks.
func (g *register) unlockAndRun() {
	ended := g.current
	if ended != nil && !ended.done {
		ended = nil
	}
	if ended != nil {
		g.current = nil
		g.requeue(ended)
	}
	if g.current == nil && len(g.waiting) > 0 {
		g.current = g.nextProposal()
	}
	last, ask := ended.takeUnsent(), g.current.takeUnsent()
	failed := g.current != nil && g.current.done // as it began
	g.mu.Unlock()
	if ended != nil {
		g.proposer.release(g, ended.requests)
		for i, q := range ended.requests {
			q.reply(ended.current.answers[i])
		}
	}
	last.send()
	ask.send()
	if failed {
		g.mu.Lock()
		g.unlockAndRun()
	}
}

// nextProposal folds what waits into one write, as far as it is of one level.
func (g *register) nextProposal() *proposal {
	if g.blocker.paused || g.waiting[0].r.Raw {
		return g.nextRawProposal()
	}
	n := 1
	for n < min(len(g.waiting), maxCombined) && !g.waiting[n].r.Raw && g.waiting[n].r.Level == g.waiting[0].r.Level {
		n++
	}
	requests := g.waiting[:n:n]
	if g.waiting = g.waiting[n:]; len(g.waiting) == 0 {
		g.waiting = nil
	}
	return newProposal(g, requests)
}

// blocker is the intent that the requests of a register have met last.
type blocker struct {
	version events.Version
	since   time.Time
	paused  bool // only raw requests are run: they are the ones that end an intent
}

const (
	// pollBlocked is how often blocked requests look whether another coordinator has ended the intent.
	pollBlocked = 50 * time.Millisecond
	// resolveAfter is how long a transaction may block others. The rest of their two seconds is for resolving it.
	resolveAfter = time.Second
)

// requeue puts the requests of a run that has met an intent back in front, so that they keep their order. Those whose
// time is over stay in the run, and are answered busy. mu must be held.
func (g *register) requeue(r *proposal) {
	if !r.current.record.IsIntent() {
		g.blocker.paused = false
		return
	}
	if !r.succeeded || r.requests[0].r.Raw {
		return
	}
	now := g.proposer.Node.Clock.Now()
	var overdue, blocked []*request
	for _, q := range r.requests {
		if q.deadline.Sub(now) < 2*pollBlocked {
			overdue = append(overdue, q)
		} else {
			blocked = append(blocked, q)
		}
	}
	r.requests, g.waiting = overdue, slices.Concat(blocked, g.waiting)
	g.pause(r.current.record.Writing(), now)
}

// pause lets requests wait for the intent of version v, and resolves it if it stays. mu must be held.
func (g *register) pause(v events.Version, now time.Time) {
	b := &g.blocker
	if b.paused = true; b.version != v {
		b.version, b.since = v, now
	}
	if now.Sub(b.since) >= resolveAfter {
		b.since = now
		g.proposer.After(0, func() { g.proposer.Resolve(g.key) })
	}
	g.proposer.After(pollBlocked, func() {
		g.mu.Lock()
		b.paused = false
		g.unlockAndRun()
	})
}

// nextRawProposal begins the first raw request that waits, if there is one. It is folded with no other: watchers hear only of
// the last write of a run, and nothing of an intent.
func (g *register) nextRawProposal() *proposal {
	i := slices.IndexFunc(g.waiting, func(q *request) bool { return q.r.Raw })
	if i < 0 {
		return nil
	}
	q := g.waiting[i]
	g.waiting = slices.Delete(g.waiting, i, i+1)
	return newProposal(g, []*request{q})
}

// origin says which write a record of an absent key stands for. A tombstone is stored under a new version also when no
// client has written: after an intent, after its value has expired, or to bring the owners to agree. A WATCH must not
// take that for a change. Only the key's coordinator remembers it, so losing it fails a WATCH needlessly, no more.
type origin struct {
	record events.Version // of the tombstone, or of an intent in its place
	write  events.Version // [events.Unwritten] if there was none
}

// of returns the version of the last write of a client that a record reflects.
func (o origin) of(r *events.Record) events.Version {
	switch {
	case !r.Known():
		return events.Unwritten()
	case r.Version == o.record:
		return o.write
	}
	return r.Writing()
}

// isBookkeeping reports whether a request that has made next only locks a key, or unlocks one that was absent.
func isBookkeeping(r *events.Request, next *events.Record) bool {
	return next.IsIntent() || r.Restores() && r.Update == events.UpdateDelete
}
