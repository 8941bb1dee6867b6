package coordinator

import (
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
