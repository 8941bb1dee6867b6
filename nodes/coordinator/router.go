package coordinator

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"dht/events"
	"dht/nodes"
)

// router leads to the nodes by name, and knows who of them is silent. Safe for concurrent use.
type router struct {
	self  string
	clock *events.Clock
	start time.Time
	peer  func(name string) Peer
	after func(d time.Duration, f func()) (stop func() bool)
	known func() []string // the nodes that may be asked
	cork  cork

	mu    sync.Mutex                       // held while nodes change
	nodes atomic.Pointer[map[string]*node] // which itself never does
}

func newRouter(o *ProposerOptions, peer func(name string) Peer) *router {
	r := &router{self: o.Node.Name, clock: o.Node.Clock, start: o.Node.Clock.Now(), peer: peer, after: o.After,
		known: func() []string { return o.Node.Members().View().Names() }}
	r.nodes.Store(&map[string]*node{})
	return r
}

// node is the one called name.
func (r *router) node(name string) *node {
	if n := (*r.nodes.Load())[name]; n != nil {
		return n
	}
	return r.add(name)
}

// add makes a node known, and forgets who has left the cluster.
func (r *router) add(name string) *node {
	r.mu.Lock()
	defer r.mu.Unlock()
	nodes, known := maps.Clone(*r.nodes.Load()), r.known()
	if n := nodes[name]; n != nil {
		return n
	}
	maps.DeleteFunc(nodes, func(name string, _ *node) bool { return !slices.Contains(known, name) })
	n := &node{name: name, router: r, peer: r.peer(name), writes: semaphore.NewWeighted(maxWritesPerNode)}
	for k := range n.queues {
		n.queues[k].node, n.queues[k].kind = n, kind(k)
	}
	nodes[name] = n
	r.nodes.Store(&nodes)
	return n
}

// health is how a node answers at the moment.
func (r *router) health(name string) peerHealth {
	if n := (*r.nodes.Load())[name]; n != nil {
		return peerHealth(n.health.Load())
	}
	return healthy
}

// peerHealth says how long a node has not answered what takes no time.
type peerHealth int32

const (
	healthy      peerHealth = iota
	slow                    // for so long that reads turn to other nodes
	unresponsive            // and writes that have yet to be sent
)

// failsOver reports whether requests of a kind turn to other nodes.
func (s peerHealth) failsOver(k kind) bool {
	return s == unresponsive || s == slow && k != kindWrite && k != kindRaw
}

// node is one that may be asked, whatever cluster maps it is in.
type node struct {
	name   string
	router *router
	peer   Peer
	queues [kinds]queue
	writes *semaphore.Weighted // room for those that it has waiting, of all batches

	health         atomic.Int32 // see [peerHealth]
	lastAnswer     atomic.Int64 // when it has answered: nanoseconds since the router has begun
	lastLateAnswer atomic.Int64 // the same, when an answer came late
	roundTrip      atomic.Int64 // nanoseconds that it takes to answer what takes no time

	mu        sync.Mutex    // guards what follows
	probes    []func(error) // who waits for whether it is there
	notifying bool          // they are just told
}

// send asks the node for one request.
func (n *node) send(e *entry) { n.queues[kindOf(e.op, &e.request)].send(e) }

const (
	minHedgeDelay = 50 * time.Millisecond
	maxHedgeDelay = time.Second
	// everyMatchHedgeDelay is how long an owner may take where each rule acts alone: without its answer a get may miss what
	// is newest.
	everyMatchHedgeDelay = 250 * time.Millisecond
)

// hedgeDelay is how long the node may take before others are asked: where answers usually take
// long, over a slow link or with long values, more than elsewhere.
func (n *node) hedgeDelay() time.Duration {
	return min(max(minHedgeDelay, 4*time.Duration(n.roundTrip.Load())), maxHedgeDelay)
}

// recordAnswer notes that a message of that kind was answered, or will not be: then it may be tried again.
func (n *node) recordAnswer(k kind, sent time.Time, err error) {
	n.health.Store(int32(healthy))
	if err == nil {
		now := n.router.clock.Now()
		n.lastAnswer.Store(int64(now.Sub(n.router.start)))
		if k.isQuick() {
			n.measure(sent.Sub(n.router.start), now.Sub(n.router.start))
		}
	}
	n.finishProbe(err)
}

// measure adds a round trip to the moving average. A pause of the node counts once, and as a short one: otherwise all
// would wait longer for the node when it pauses again. A link that stays slow is learnt within a few round trips.
func (n *node) measure(sent, answered time.Duration) {
	if int64(sent) < n.lastLateAnswer.Load() {
		return
	}
	took := answered - sent
	if patience := n.hedgeDelay(); took > patience {
		n.lastLateAnswer.Store(int64(answered))
		took = min(took, 2*patience)
	}
	usually := n.roundTrip.Load()
	n.roundTrip.Store(usually + (int64(took)-usually)/8)
}

// markUnresponsive notes that the node does not answer, and lets those turn to others who may. A lost node stays lost until it is
// heard.
func (n *node) markUnresponsive(to peerHealth) {
	to = max(to, peerHealth(n.health.Load()))
	n.health.Store(int32(to))
	for i := range n.queues {
		n.queues[i].failOver(to)
	}
	if to == unresponsive {
		n.finishProbe(&NoAnswer{Cause: errUnresponsive})
	}
}

// isResponsive reports whether the node has answered just now, and is not known to be silent.
func (n *node) isResponsive() bool {
	since := n.router.clock.Now().Sub(n.router.start) - time.Duration(n.lastAnswer.Load())
	return n.name == n.router.self || peerHealth(n.health.Load()) == healthy && since < n.hedgeDelay()
}

// probe calls then when the node is there, or with why it seems not to be: it is asked, unless it
// has answered just now. Who comes first is told first.
func (n *node) probe(then func(error)) {
	n.mu.Lock()
	first := len(n.probes) == 0
	if first && n.isResponsive() {
		n.mu.Unlock()
		then(nil)
		return
	}
	n.probes = append(n.probes, then)
	n.mu.Unlock()
	if first {
		n.ping()
	}
}

// finishProbe tells those who wait whether the node is there.
func (n *node) finishProbe(err error) {
	n.mu.Lock()
	if len(n.probes) == 0 || n.notifying {
		n.mu.Unlock()
		return
	}
	n.notifying = true
	for i := 0; i < len(n.probes); i++ {
		then := n.probes[i]
		n.mu.Unlock()
		then(err)
		n.mu.Lock()
	}
	n.probes, n.notifying = nil, false
	n.mu.Unlock()
}

// ping asks for something that takes no time.
func (n *node) ping() {
	n.send(&entry{op: events.OpGet, request: nodes.Ping(), done: func(events.Answer, error) {}})
}

// queue leads to one node for requests of one kind, which share messages: a request goes
// out at once when no message is under way, and joins the next one when one is. Requests
// keep their order. Safe for concurrent use.
type queue struct {
	node *node
	kind kind

	mu       sync.Mutex // guards what follows
	sending  bool       // somebody is about to send the next message
	inFlight []*message // without an answer
	waiting  []*entry
	bytes    int // of what waits
}

// kind is what must not wait for requests of another one.
type kind int

const (
	kindGet         kind = iota // answered from what the node has
	kindCoordinated             // a get for which the node asks others
	kindWrite                   // carried out in the order of asking
	kindRaw                     // for a coordinator, about an intent that other requests may wait for
	kindPrepare
	kindAccept
	kinds
)

func kindOf(op events.Op, r *events.Request) kind {
	switch {
	case op == events.OpPrepare:
		return kindPrepare
	case op == events.OpAccept:
		return kindAccept
	case r.Raw && r.To != "":
		return kindRaw
	case op.Writes():
		return kindWrite
	case r.To != "":
		return kindCoordinated
	}
	return kindGet
}

// isQuick reports whether a node answers at once, and so is silent if it does not.
func (k kind) isQuick() bool { return k == kindGet || k == kindPrepare }

// message is entries on their way.
type message struct{ entries []*entry }

// entry is one request and who wants the answer.
type entry struct {
	op      events.Op
	request events.Request
	done    func(events.Answer, error)
	// canFailOver says that another node can be asked instead: done hears of it as soon as this
	// one is silent, unless it is a write that was sent.
	canFailOver bool
	onLate      func() // hears that this one is silent; its answer is still wanted. May be nil
	alone       bool   // it has a message of its own
	delivered   bool   // to done; guarded by the queue's mutex
}

// size is how many bytes an entry takes, there and back.
func (e *entry) size() int {
	size := len(e.request.Key) + len(e.request.Value) + entryOverhead
	if e.request.Update == events.UpdateRead {
		size += e.request.Limit
	}
	return size
}

const (
	maxInFlight     = 2        // messages to one node at once
	maxSlowInFlight = 32       // where answers take long: each message waits for its slowest entry
	maxWaiting      = 16_384   // requests that wait for one
	maxWaitingBytes = 64 << 20 // their bytes
	entryOverhead   = 128      // bytes of an entry beside key and value, about
)

// send asks for what e says, whose done is called once, maybe before send returns.
func (q *queue) send(e *entry) {
	q.mu.Lock()
	if e.canFailOver && peerHealth(q.node.health.Load()).failsOver(q.kind) {
		q.mu.Unlock()
		e.done(events.Answer{}, &NoAnswer{Cause: errUnresponsive})
		return
	}
	if e.onLate != nil && peerHealth(q.node.health.Load()) != healthy {
		q.reportLate(e, 0)
	}
	if len(q.waiting) >= maxWaiting || q.bytes+e.size() > maxWaitingBytes {
		q.mu.Unlock()
		e.done(events.Answer{}, &NoAnswer{Cause: fmt.Errorf("%w: too much waits for it", events.ErrBusy)})
		return
	}
	q.waiting = append(q.waiting, e)
	q.bytes += e.size()
	isHeld := q.node.router.cork.holds(q)
	q.mu.Unlock()
	if !isHeld {
		q.flush()
	}
}

// flush sends what may be sent now, one message after the other.
func (q *queue) flush() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.sending {
		return
	}
	q.sending = true
	for m := q.next(); m != nil; m = q.next() {
		q.mu.Unlock()
		q.transmit(m)
		q.mu.Lock()
	}
	q.sending = false
}

// next takes from what waits as much as one message may have, unless enough is under
// way. mu must be held.
func (q *queue) next() *message {
	most := maxInFlight
	if q.kind == kindWrite || q.kind == kindCoordinated || q.kind == kindRaw {
		most = maxSlowInFlight
	}
	if len(q.inFlight) >= most || len(q.waiting) == 0 {
		return nil
	}
	first, n, bytes, values := q.waiting[0], 0, 0, 0
	for ; n < len(q.waiting) && n < maxGroup; n++ {
		e := q.waiting[n]
		if e.request.Old {
			values++
		}
		joins := e.op == first.op && !e.alone && !first.alone && bytes+e.size() <= maxGroupBytes && values <= MaxValues
		if n > 0 && !joins {
			break
		}
		bytes += e.size()
	}
	m := &message{entries: q.waiting[:n:n]}
	if q.waiting = q.waiting[n:]; len(q.waiting) == 0 {
		q.waiting = nil
	}
	q.bytes -= bytes
	q.inFlight = append(q.inFlight, m)
	return m
}

// transmit sends a message. What its answer gives rise to joins the next one.
func (q *queue) transmit(m *message) {
	reqs := make([]events.Request, len(m.entries))
	for i, e := range m.entries {
		reqs[i] = e.request
	}
	if q.kind == kindGet && len(reqs) > 1 { // what has no room is asked for again, alone
		reqs[0].Limit = budgetUnit
	}
	n, sent := q.node, q.node.router.clock.Now()
	stop := q.startTimer(m, sent, 1)
	n.peer.Send(m.entries[0].op, reqs, func(answers []events.Answer, err error) {
		stop()
		wanted := q.finish(m)
		n.recordAnswer(q.kind, sent, err)
		n.router.cork.during(func() { m.deliver(wanted, answers, err) })
		q.flush()
	})
}

// finish notes that a message is over, and says which entries still want an answer.
func (q *queue) finish(m *message) (wanted []bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.inFlight = slices.DeleteFunc(q.inFlight, func(other *message) bool { return other == m })
	wanted = make([]bool, len(m.entries))
	for i, e := range m.entries {
		wanted[i], e.delivered = !e.delivered, true
	}
	return wanted
}

// deliver hands each entry its answer that wants one.
func (m *message) deliver(wanted []bool, answers []events.Answer, err error) {
	for i, e := range m.entries {
		switch {
		case !wanted[i]:
		case err != nil:
			e.done(events.Answer{}, err)
		default:
			e.done(answers[i], nil)
		}
	}
}

// startTimer looks after a message that has no answer in time, for the first time or again.
func (q *queue) startTimer(m *message, since time.Time, times int) (stop func() bool) {
	n := q.node
	if n.name == n.router.self {
		return func() bool { return true }
	}
	patience := n.hedgeDelay()
	return n.router.after(patience, func() {
		q.mu.Lock()
		isUnder := slices.Contains(q.inFlight, m)
		q.mu.Unlock()
		now := n.router.clock.Now()
		switch {
		case !isUnder:
		case now.Sub(since) > 3*patience/2: // this process was held up itself, and may have the answer
			q.startTimer(m, now, times)
		case !q.kind.isQuick(): // a write takes as long as a disk; is the node there?
			n.ping()
		case times == 1:
			n.markUnresponsive(slow)
			q.startTimer(m, now, 2)
		default:
			n.markUnresponsive(unresponsive)
		}
	})
}

// reportLate tells who has asked for e that the node is silent, for which e has waited so long. Any other owner can
// give a promise instead. A get where each rule acts alone waits longer, because it may miss the newest value.
func (q *queue) reportLate(e *entry, waited time.Duration) {
	after := everyMatchHedgeDelay - waited
	if q.kind == kindPrepare {
		after = 0
	}
	q.node.router.after(after, func() {
		q.mu.Lock()
		given := e.delivered
		q.mu.Unlock()
		if !given {
			e.onLate()
		}
	})
}

// failOver lets those turn to other nodes who may. A write that was sent is never sent again.
func (q *queue) failOver(s peerHealth) {
	if !s.failsOver(q.kind) {
		return
	}
	q.mu.Lock()
	var sent, unsent, kept, late []*entry
	for _, m := range q.inFlight {
		for _, e := range m.entries {
			if e.onLate != nil {
				late = append(late, e)
			}
			if !e.op.Writes() && e.canFailOver && !e.delivered {
				e.delivered = true
				sent = append(sent, e)
			}
		}
	}
	for _, e := range q.waiting {
		if e.onLate != nil {
			late = append(late, e)
		}
		if e.canFailOver {
			q.bytes -= e.size()
			unsent = append(unsent, e)
		} else {
			kept = append(kept, e)
		}
	}
	q.waiting = kept
	q.mu.Unlock()
	for _, e := range late {
		q.reportLate(e, minHedgeDelay)
	}
	for _, e := range sent {
		e.done(events.Answer{}, &NoAnswer{Sent: true, Overdue: true, Cause: errUnresponsive})
	}
	for _, e := range unsent {
		e.done(events.Answer{}, &NoAnswer{Cause: errUnresponsive})
	}
}

// cork holds back requests while several are made in one go, so that they share messages. Safe
// for concurrent use; the zero value holds nothing.
type cork struct {
	mu     sync.Mutex // guards what follows
	held   int        // how many go on making requests
	queues []*queue   // in which some wait
}

// during lets what f asks for share messages, which leave when f has returned.
func (c *cork) during(f func()) {
	c.mu.Lock()
	c.held++
	c.mu.Unlock()
	f()
	c.mu.Lock()
	c.held--
	queues := c.queues
	c.queues = nil
	c.mu.Unlock()
	for _, q := range queues {
		q.flush()
	}
}

// holds reports whether what waits in q, whose mutex is held, leaves later.
func (c *cork) holds(q *queue) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held == 0 {
		return false
	}
	if last := len(c.queues) - 1; last < 0 || c.queues[last] != q {
		c.queues = append(c.queues, q)
	}
	return true
}
