package coordinator_test

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/events/intent"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
	"dht/nodes/peers"
	"dht/nodes/replica"
)

// network is a cluster in virtual time, in which a test decides what happens to the messages that android sends. It
// names them by their steps, such as "lock l1" or "get m1"; see stepOf.
type network struct {
	engines
	t        *testing.T
	reliable bool          // android may propose writes as a guest
	timeout  time.Duration // of the coordinators that start creates
	held     chan *message

	mu      sync.Mutex // guards what follows
	faults  faults
	steps   []string      // that android has sent
	delayed chan struct{} // closed when the last delayed message is delivered
}

// faults says what happens to a message instead of its delivery, by a step in it or by the first word of that step.
type faults map[string]func(*message)

// inNetwork runs a subtest in a new network.
func inNetwork(t *testing.T, name string, layout events.Cluster, test func(*network)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n := &network{t: t, held: make(chan *message, 16)}
			n.Cluster = nodetest.NewCluster(t, layout)
			n.start()
			test(n)
			synctest.Wait()
		})
	})
}

// start gives each node a new coordinator.
func (n *network) start() {
	n.byName = map[string]*coordinator.Coordinator{}
	for from, node := range n.Nodes {
		n.byName[from] = coordinator.New(coordinator.Options{
			Context:  n.t.Context(),
			Node:     node,
			Peer:     func(to string) peers.Peer { return networkLink{n, from, to} },
			Patience: time.Second,
			Timeout:  n.timeout,
		})
	}
}

// runClock lets the nodes' clock follow virtual time, as it does by itself only with several copies.
func (n *network) runClock() {
	const step = 10 * time.Millisecond
	var running sync.WaitGroup
	running.Go(func() {
		for n.t.Context().Err() == nil {
			time.Sleep(step)
			n.Advance(step)
		}
	})
	n.t.Cleanup(running.Wait)
}

// allowGuests lets android propose writes itself.
func (n *network) allowGuests() {
	n.reliable = true
	n.want(n.t, "android", events.OpPut, put("a1", "v"), "stored") // an offer needs the tickets of the owners
}

func (n *network) android() *coordinator.Coordinator { return n.byName["android"] }

func (n *network) batch() *coordinator.Batch { return n.android().NewBatch(func() {}, func() {}) }

// inject replaces the faults, and forgets the steps so far.
func (n *network) inject(f faults) {
	synctest.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = f
	n.steps = nil
}

// sent returns the distinct steps that android has sent since inject, sorted.
func (n *network) sent() string {
	synctest.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(n.steps))), ", ")
}

// next waits for a message that is held, and for everything that can happen without it.
func (n *network) next() *message {
	m := <-n.held
	synctest.Wait()
	return m
}

// run executes a request through mac, whose messages have no faults.
func (n *network) run(op events.Op, r events.Request) events.Answer {
	n.t.Helper()
	done := make(chan events.Answer, 1)
	n.byName["mac"].DoOne(op, r, func(a events.Answer) { done <- a })
	a := <-done
	if a.Code != "" {
		n.t.Fatalf("%s %s: %s", op, r.Key, a.Error)
	}
	synctest.Wait() // for the last copy
	return a
}

func (n *network) set(value string, keys ...string) {
	n.t.Helper()
	for _, key := range keys {
		n.run(events.OpPut, put(key, value))
	}
}

// stored describes what the keys hold without resolving their intents: a value, the state of an intent, or "none".
func (n *network) stored(keys ...string) string {
	n.t.Helper()
	synctest.Wait()
	var list []string
	for _, key := range keys {
		a := n.run(events.OpGet, events.Request{Key: []byte(key), Raw: true})
		if in, _ := intent.Parse(a.Value); a.Expires == events.IntentExpires {
			a.Value = []byte(in.State)
		}
		list = append(list, cmp.Or(string(a.Value), "none"))
	}
	return strings.Join(list, " ")
}

func (n *network) check(what, got, want string) {
	n.t.Helper()
	if got != want {
		n.t.Errorf("%s: got %.200q, want %.200q", what, got, want)
	}
}

type networkLink struct {
	*network
	from, to string
}

func (l networkLink) Reliable() bool { return l.reliable && l.from == "android" }

func (l networkLink) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	m := &message{link: l, op: op, reqs: slices.Clone(reqs), done: done}
	var fault func(*message)
	l.mu.Lock()
	for i := range reqs {
		if l.from != "android" || replica.IsPing(&reqs[i]) {
			continue
		}
		kind := stepOf(op, &reqs[i])
		step := kind + " " + string(reqs[i].Key)
		l.steps = append(l.steps, step)
		for _, name := range []string{kind, step} {
			if f := l.faults[name]; f != nil {
				fault = f
			}
		}
	}
	l.mu.Unlock()

	if fault == nil {
		fault = deliver
	}
	fault(m)
}

// stepOf names a request by its operation, its kind of update, or its role in a transaction.
func stepOf(op events.Op, r *events.Request) string {
	in, _ := intent.Parse(r.Value)
	switch {
	case op != events.OpUpdate:
		return string(op)
	case !r.Raw:
		return string(r.Update)
	case r.Update == events.UpdateRead:
		return "fence"
	case r.Expires != events.IntentExpires:
		return "release"
	case in.State == intent.Committed:
		return "commit"
	}
	return "lock"
}

// message is on its way from one node to another.
type message struct {
	link networkLink
	op   events.Op
	reqs []events.Request
	done func([]events.Answer, error)
}

func (m *message) execute(reply func([]events.Answer)) {
	m.link.byName[m.link.to].Proposer.Do(m.op, m.reqs, reply)
}

func deliver(m *message) { m.execute(func(a []events.Answer) { m.done(a, nil) }) }

// hold passes a message to [network.next].
func hold(m *message) { m.link.held <- m }

func failToSend(m *message) { unreachable{}.Send(m.op, m.reqs, m.done) }

func lose(m *message) {
	m.done(nil, &peers.NoAnswer{Sent: true, Cause: errors.New("the connection broke")})
}

func loseReply(m *message) { failAfter(lose)(m) }

// failAfter executes a message, and then applies a fault to it.
func failAfter(fault func(*message)) func(*message) {
	return func(m *message) { m.execute(func([]events.Answer) { fault(m) }) }
}

func refuse(err error) func(*message) {
	return func(m *message) {
		m.done(slices.Repeat([]events.Answer{m.link.Nodes[m.link.to].Refuse(err)}, len(m.reqs)), nil)
	}
}

// delay returns a fault that delivers a message late, and after those that were delayed before it.
func delay(d time.Duration) func(*message) {
	return func(m *message) {
		delivered := make(chan struct{})
		m.link.mu.Lock()
		previous := m.link.delayed
		m.link.delayed = delivered
		m.link.mu.Unlock()

		time.AfterFunc(d, func() {
			if previous != nil {
				<-previous
			}
			deliver(m)
			close(delivered)
		})
	}
}

// once applies a fault to the first message only.
func once(fault func(*message)) func(*message) {
	first := make(chan struct{}, 1)
	return func(m *message) {
		select {
		case first <- struct{}{}:
			fault(m)
		default:
			deliver(m)
		}
	}
}

// only applies a fault to the messages for one node.
func only(to string, fault func(*message)) func(*message) {
	return func(m *message) {
		if m.link.to == to {
			fault(m)
			return
		}
		deliver(m)
	}
}

func update(kind events.Update, key, value string) events.Request {
	return events.Request{Key: []byte(key), Value: []byte(value), Update: kind}
}
