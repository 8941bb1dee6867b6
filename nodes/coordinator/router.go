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
	begun time.Time
	peer  func(name string) Peer
	after func(d time.Duration, f func()) (stop func() bool)
	known func() []string // the nodes that may be asked
	cork  cork

	mu    sync.Mutex                       // held while nodes change
	nodes atomic.Pointer[map[string]*node] // which itself never does
}

func newRouter(o *ProposerOptions, peer func(name string) Peer) *router {
	r := &router{self: o.Node.Name, clock: o.Node.Clock, begun: o.Node.Clock.Now(), peer: peer, after: o.After,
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
	n := &node{name: name, router: r, peer: r.peer(name), writes: semaphore.NewWeighted(writesRoom)}
	for k := range n.queues {
		n.queues[k].node, n.queues[k].kind = n, kind(k)
	}
	nodes[name] = n
	r.nodes.Store(&nodes)
	return n
}

// silence is how a node answers at the moment.
func (r *router) silence(name string) peerHealth {
	if n := (*r.nodes.Load())[name]; n != nil {
		return peerHealth(n.silence.Load())
	}
	return answers
}

// peerHealth says how long a node has not answered what takes no time.
type peerHealth int32

const (
	answers peerHealth = iota
	silent             // for so long that reads turn to other nodes
	lost               // and writes that have yet to be sent
)

// turns reports whether requests of a kind turn to other nodes.
func (s peerHealth) turns(k kind) bool {
	return s == lost || s == silent && k != kindWrite && k != kindRaw
}

// node is one that may be asked, whatever cluster maps it is in.
type node struct {
	name   string
	router *router
	peer   Peer
	queues [kinds]queue
	writes *semaphore.Weighted // room for those that it has waiting, of all batches

	silence atomic.Int32 // see [peerHealth]
	last    atomic.Int64 // when it has answered: nanoseconds since the router has begun
	late    atomic.Int64 // the same, when an answer came late
	usually atomic.Int64 // nanoseconds that it takes to answer what takes no time

	mu       sync.Mutex    // guards what follows
	reaching []func(error) // who waits for whether it is there
	telling  bool          // they are just told
}

// send asks the node for one request.
func (n *node) send(e *entry) { n.queues[kindOf(e.op, &e.request)].send(e) }

const (
	leastPatience = 50 * time.Millisecond
	maxPatience   = time.Second
	// patienceApart is how long an owner may take where each rule acts alone: without its answer a get may miss what
	// is newest.
	patienceApart = 250 * time.Millisecond
)

// hedgeDelay is how long the node may take before others are asked: where answers usually take
// long, over a slow link or with long values, more than elsewhere.
func (n *node) hedgeDelay() time.Duration {
	return min(max(leastPatience, 4*time.Duration(n.usually.Load())), maxPatience)
}

// heard notes that a message of that kind was answered, or will not be: then it may be tried again.
func (n *node) heard(k kind, sent time.Time, err error) {
	n.silence.Store(int32(answers))
	if err == nil {
		now := n.router.clock.Now()
		n.last.Store(int64(now.Sub(n.router.begun)))
		if k.isQuick() {
			n.measure(sent.Sub(n.router.begun), now.Sub(n.router.begun))
		}
	}
	n.reached(err)
}

// measure adds a round trip to the moving average. A pause of the node counts once, and as a short one: otherwise all
// would wait longer for the node when it pauses again. A link that stays slow is learnt within a few round trips.
func (n *node) measure(sent, answered time.Duration) {
	if int64(sent) < n.late.Load() {
		return
	}
	took := answered - sent
	if patience := n.hedgeDelay(); took > patience {
		n.late.Store(int64(answered))
		took = min(took, 2*patience)
	}
	usually := n.usually.Load()
	n.usually.Store(usually + (int64(took)-usually)/8)
}

// markUnresponsive notes that the node does not answer, and lets those turn to others who may. A lost node stays lost until it is
// heard.
func (n *node) markUnresponsive(to peerHealth) {
	to = max(to, peerHealth(n.silence.Load()))
	n.silence.Store(int32(to))
	for i := range n.queues {
		n.queues[i].failOver(to)
	}
	if to == lost {
		n.reached(&NoAnswer{Cause: errSilent})
	}
}

// isThere reports whether the node has answered just now, and is not known to be silent.
func (n *node) isThere() bool {
	since := n.router.clock.Now().Sub(n.router.begun) - time.Duration(n.last.Load())
	return n.name == n.router.self || peerHealth(n.silence.Load()) == answers && since < n.hedgeDelay()
}

// reach calls then when the node is there, or with why it seems not to be: it is asked, unless it
// has answered just now. Who comes first is told first.
func (n *node) reach(then func(error)) {
	n.mu.Lock()
	first := len(n.reaching) == 0
	if first && n.isThere() {
		n.mu.Unlock()
		then(nil)
		return
	}
	n.reaching = append(n.reaching, then)
	n.mu.Unlock()
	if first {
		n.ping()
	}
}

// reached tells those who wait whether the node is there.
func (n *node) reached(err error) {
	n.mu.Lock()
	if len(n.reaching) == 0 || n.telling {
		n.mu.Unlock()
		return
	}
	n.telling = true
	for i := 0; i < len(n.reaching); i++ {
		then := n.reaching[i]
		n.mu.Unlock()
		then(err)
		n.mu.Lock()
	}
	n.reaching, n.telling = nil, false
	n.mu.Unlock()
}

// ping asks for something that takes no time.
func (n *node) ping() {
	n.send(&entry{op: events.OpGet, request: nodes.Ping(), done: func(events.Answer, error) {}})
}
