package paxos_test

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/events/cutoff"
	"dht/nodes/nodetest"
	"dht/nodes/paxos"
	"dht/nodes/peers"
	"dht/nodes/placement"
)

// key is the key of the scenarios. Its first owner is linux.
var key = []byte("l1")

// network is a cluster whose messages a scenario can delay, lose or answer itself. It runs on simulated time.
type network struct {
	*nodetest.Cluster
	t         *testing.T
	proposers map[string]*paxos.Proposer
	lossy     atomic.Bool // the links are not reliable, like those of the bus

	mu      sync.Mutex // guards what follows
	rule    func(message) fate
	ballots []events.Version
	sent    []message
}

// message is a request from one node to another.
type message struct {
	events.Request
	op    events.Op
	to    string
	count int // of the requests in the message, of which this is the first
	round int // numbers the ballots since the rule was set, from 1; 0 if the request has none
}

// fate is what happens to a message. The zero value delivers it, and its answer, within a millisecond.
type fate struct {
	delay       time.Duration
	answerDelay time.Duration
	lost        bool           // the sender gets an error
	answerLost  bool           // likewise, but the request is executed
	answer      *events.Answer // is returned instead of executing the request
}

// never is a delay that outlasts every scenario.
const never = 24 * time.Hour

// scenario runs f as a subtest, on a new cluster.
func scenario(t *testing.T, name string, c events.Cluster, f func(*testing.T, *network)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { f(t, newNetwork(t, c)) })
	})
}

func newNetwork(t *testing.T, c events.Cluster) *network {
	n := &network{Cluster: nodetest.NewCluster(t, c), t: t, proposers: map[string]*paxos.Proposer{}}
	n.Patience = paxos.WriteTimeout
	for _, node := range n.Nodes {
		node.Cutoffs = cutoff.NewSimulated(time.Now, func() time.Duration { return 0 }, 1)
	}
	for name := range n.Nodes {
		n.restartProposer(name)
	}
	return n
}

func (n *network) restartProposer(name string) *paxos.Proposer {
	node := n.Nodes[name]
	for other, peer := range n.Nodes { // an offer needs a reading of its recipient's clock
		node.Members().Link(other).Clock.Set(peer.Cutoffs.Now(), node.Cutoffs.Now())
	}
	n.proposers[name] = n.Proposer(name, func(to string) peers.Peer { return wire{n, to} })
	return n.proposers[name]
}

// wire is the link to one node.
type wire struct {
	*network
	to string
}

func (w wire) Reliable() bool { return !w.lossy.Load() }

func (w wire) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	reqs = slices.Clone(reqs)
	f := w.fateOf(message{Request: reqs[0], op: op, to: w.to, count: len(reqs)})
	reply := func(answers []events.Answer) {
		answers = slices.Clone(answers)
		time.AfterFunc(f.answerDelay, func() {
			if f.lost || f.answerLost {
				done(nil, &peers.NoAnswer{Sent: true, Cause: errors.New("the connection broke")})
				return
			}
			done(answers, nil)
		})
	}

	time.AfterFunc(time.Millisecond+f.delay, func() {
		switch {
		case f.lost:
			reply(nil)
		case f.answer != nil:
			reply(slices.Repeat([]events.Answer{*f.answer}, len(reqs)))
		default:
			w.Nodes[w.to].Do(op, reqs, reply)
		}
	})
}

func (n *network) fateOf(m message) fate {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !m.Version.IsZero() && !slices.Contains(n.ballots, m.Version) {
		n.ballots = append(n.ballots, m.Version)
	}
	m.round = slices.Index(n.ballots, m.Version) + 1
	n.sent = append(n.sent, m)
	if n.rule == nil {
		return fate{}
	}
	return n.rule(m)
}

// route lets rule decide the fate of all further messages. If rule is nil, they are delivered.
func (n *network) route(rule func(message) fate) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rule = rule
	n.ballots = nil
	n.sent = nil
}

// cutOff loses all further messages to the named nodes.
func (n *network) cutOff(names ...string) {
	n.route(func(m message) fate { return fate{lost: slices.Contains(names, m.to)} })
}

// slowDown lets all further messages to the named nodes arrive after the others have been answered.
func (n *network) slowDown(names ...string) {
	n.route(func(m message) fate {
		if slices.Contains(names, m.to) {
			return fate{delay: 20 * time.Millisecond}
		}
		return fate{}
	})
}

// messages returns those with the given operation that were sent since the rule was set.
func (n *network) messages(op events.Op) []message {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(n.sent), func(m message) bool { return m.op != op })
}

// wait lets simulated time pass, which takes no real time.
func (n *network) wait(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// expect returns a callback for an answer, and a function that waits for its call.
func (n *network) expect() (reply func(events.Answer), await func() events.Answer) {
	answers := make(chan events.Answer, 1)
	return func(a events.Answer) { answers <- a }, func() events.Answer {
		n.t.Helper()
		select {
		case a := <-answers:
			return a
		case <-time.After(time.Hour):
			n.t.Fatal("the request is never answered")
			return events.Answer{}
		}
	}
}

// start sends a request to the named coordinator, and returns a function that waits for the answer. The request is for
// key, unless it names another one.
func (n *network) start(to string, op events.Op, q events.Request) func() events.Answer {
	q.To = to
	if q.Key == nil {
		q.Key = key
	}
	reply, await := n.expect()
	n.proposers[to].Do(op, []events.Request{q}, func(a []events.Answer) { reply(a[0]) })
	return await
}

func (n *network) do(to string, op events.Op, q events.Request) events.Answer {
	n.t.Helper()
	return n.start(to, op, q)()
}

// write is like do, for a request that must succeed.
func (n *network) write(to string, op events.Op, q events.Request) events.Answer {
	n.t.Helper()
	a := n.do(to, op, q)
	if a.Code != "" {
		n.t.Fatalf("%s at %s: %s", op, to, a.Error)
	}
	return a
}

// wantValue repairs the network, and checks the value that a read from all owners returns. An absent key has "".
func (n *network) wantValue(at, want string) {
	n.t.Helper()
	n.route(nil)
	if a := n.do(at, events.OpGet, events.Request{Level: events.LevelAll}); a.Code != "" || string(a.Value) != want {
		n.t.Errorf("get at %s: %s %.40q %s, want %.40q", at, a.Status, a.Value, a.Error, want)
	}
}

// plant stores a record of key on the named nodes alone, as an accept that has reached no others. It returns the
// record's version, which is new unless the accept has one.
func (n *network) plant(accept events.Request, names ...string) events.Version {
	n.t.Helper()
	accept.Key = key
	if accept.Version.IsZero() {
		n.wait(time.Millisecond)
		accept.Version = n.Nodes[names[0]].Clock.Next()
	}
	for _, name := range names {
		reply, await := n.expect()
		n.Nodes[name].Do(events.OpAccept, []events.Request{accept}, func(a []events.Answer) { reply(a[0]) })
		if a := await(); a.Status != events.StatusStored {
			n.t.Fatalf("accept at %s: %+v", name, a)
		}
	}
	return accept.Version
}

// stored returns the named node's own record of key.
func (n *network) stored(name string) events.Record {
	n.t.Helper()
	record, err := n.Nodes[name].Store.Get(key)
	if err != nil {
		n.t.Fatal(err)
	}
	return record
}

// enableOffers gives the named node the tickets of the other owners, by a write of another key.
func (n *network) enableOffers(name string) {
	n.t.Helper()
	n.write(name, events.OpPut, events.Request{Key: []byte("l2")})
	n.wait(5 * time.Millisecond)
}

// adopt makes all nodes adopt the next map. No records move.
func (n *network) adopt(c events.Cluster) {
	n.t.Helper()
	m, err := placement.New(c)
	if err != nil {
		n.t.Fatal(err)
	}
	for _, node := range n.Nodes {
		if err := node.AdoptMap(m, []*placement.Map{}); err != nil {
			n.t.Fatal(err)
		}
	}
	n.exchangeInfos()
}

// exchangeInfos lets all nodes report to each other.
func (n *network) exchangeInfos() {
	n.t.Helper()
	for _, from := range n.Nodes {
		info := from.Info()
		for _, to := range n.Nodes {
			if err := to.HandlePeerInfo(info, events.PathNATS); err != nil {
				n.t.Fatal(err)
			}
		}
	}
}

func value(v string) events.Request { return events.Request{Value: []byte(v)} }

func appending(v string) events.Request {
	return events.Request{Update: events.UpdateAppend, Value: []byte(v)}
}

// intent is the record that locks a key.
func intent() events.Request {
	return events.Request{Value: []byte("lock"), Expires: events.IntentExpires}
}

func raw(update events.Update, q events.Request) events.Request {
	q.Update = update
	q.Raw = true
	return q
}
