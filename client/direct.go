package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/nodes/placement"
	"dht/nodes/tcp/mux"
)

// pending is a request that a node brings to its end: its one answer is the outcome. Where the node is silent another
// one is asked to read; a write that was sent is never sent again. The memory is used again.
type pending struct {
	client   *Client
	op       events.Op
	key      []byte
	m        *placement.Map
	deadline time.Time
	entry    []byte // as it is sent

	tried       []string // nodes
	attempts    [maxDirectAttempts]attempt
	replies     chan *attempt // has room for all of them
	outstanding int           // tries without a reply
	timer       *time.Timer
}

// maxDirectAttempts is how many nodes are asked for one thing.
const maxDirectAttempts = 4

// attempt is one node that was asked, and its answer.
type attempt struct {
	request *pending
	node    string
	conn    nodeConn
	number  uint64
	sent    time.Time
	done    bool // it has replied, or nobody waits for it any more
	answer  events.Answer
	err     error // there is no answer: mostly a [*mux.Error]
}

// Receive implements [mux.Receiver].
func (t *attempt) Receive(reply []byte, err error) {
	if err == nil {
		_, err = events.NextAnswer(reply, &t.answer)
		t.answer.Value = bytes.Clone(t.answer.Value) // which is the connection's
	}
	t.err = err
	t.request.replies <- t
}

func (c *Client) makePending() any {
	q := &pending{client: c, replies: make(chan *attempt, maxDirectAttempts), timer: time.NewTimer(time.Hour)}
	for i := range q.attempts {
		q.attempts[i].request = q
	}
	return q
}

// newPending is r as it will be sent.
func (c *Client) newPending(m *placement.Map, op events.Op, r *events.Request, until time.Time) *pending {
	q, _ := c.pendingPool.Get().(*pending)
	q.op, q.key, q.m, q.deadline = op, r.Key, m, until
	q.entry = r.AppendTo(q.entry[:0], false)
	return q
}

// free lets the memory be used again; nothing of q may be used any more.
func (q *pending) free() {
	for i := range q.tried {
		q.attempts[i] = attempt{request: q, answer: events.Answer{Node: q.attempts[i].answer.Node}}
	}
	clear(q.tried)
	if q.tried, q.key, q.m = q.tried[:0], nil, nil; cap(q.entry) > maxBatchBytes {
		q.entry = nil
	}
	q.client.pendingPool.Put(q)
}

// hedgeDelay is what a node has to answer before another one is asked as well.
const hedgeDelay = 50 * time.Millisecond

// send asks the next node; false: there is none left.
func (q *pending) send(now time.Time) bool {
	for len(q.tried) < maxDirectAttempts {
		node, by := q.client.router.pick(q.m, q.key, q.tried, now)
		if by == nil {
			return false
		}
		t := &q.attempts[len(q.tried)]
		q.tried = append(q.tried, node)
		t.node, t.conn, t.sent = node, by, now
		number, err := by.Send(mux.Request{Op: q.op, Message: q.entry}, t) // which may have replied by then
		if err == nil {
			t.number = number
			q.outstanding++
			return true
		}
		t.done = true
	}
	return false
}

// await waits for the outcome. An error says that there is none.
func (q *pending) await(ctx context.Context) (*events.Answer, error) {
	defer q.abandon()
	for until := q.hedgeTime(); ; {
		t := q.nextReply(ctx, until)
		switch {
		case t == nil && (ctx.Err() != nil || until.Equal(q.deadline)):
			return nil, q.timeoutError()
		case t == nil:
			q.hedge()
			until = q.deadline
			continue
		}
		q.outstanding--
		if t.done = true; t.err == nil {
			return &t.answer, nil
		}
		if err := q.failOver(t); err != nil {
			return nil, err
		}
	}
}

// answersPromptly waits until the first node answers or counts as silent, and reports whether it has answered.
func (q *pending) answersPromptly(ctx context.Context) bool {
	t := q.nextReply(ctx, q.hedgeTime())
	if t == nil {
		return false
	}
	q.replies <- t // for await
	return t.err == nil
}

// hedgeTime is when the first node counts as silent.
func (q *pending) hedgeTime() time.Time {
	if at := q.attempts[0].sent.Add(hedgeDelay); at.Before(q.deadline) {
		return at
	}
	return q.deadline
}

// nextReply returns nil if no reply comes in time. One that is there counts however late the caller looks, because the
// requests of [Client.PutMany] are awaited in turn.
func (q *pending) nextReply(ctx context.Context, until time.Time) *attempt {
	// No timer for a time that has passed: many of those at once crash the race detector under synctest (Go 1.26).
	if wait := time.Until(until); wait > 0 && len(q.replies) == 0 {
		q.timer.Reset(wait)
		defer q.timer.Stop()
		select {
		case t := <-q.replies:
			return t
		case <-q.timer.C:
		case <-ctx.Done():
		}
	}
	select {
	case t := <-q.replies:
		return t
	default:
		return nil
	}
}

// failOver turns to another node, where that is safe.
func (q *pending) failOver(t *attempt) error {
	none := (*mux.Error)(nil)
	unsent := errors.As(t.err, &none) && !none.Sent
	switch {
	case q.op.Writes() && !unsent:
		return fmt.Errorf("%w: %s does not answer, the %s may have been applied: %w",
			events.ErrUnknown, t.node, q.op, t.err)
	case q.send(time.Now()), q.outstanding > 0:
		return nil
	}
	return errNoDirectRoute
}

// errNoDirectRoute is that no node could be asked to bring a request to its end: nothing was done. Everybody is asked
// then.
var errNoDirectRoute = errors.New("no node can be asked alone")

// hedge asks another node, as no answer has come for a while: for what only reads.
func (q *pending) hedge() {
	last := &q.attempts[len(q.tried)-1]
	q.client.router.pingSlowNode(last)
	if !q.op.Writes() {
		q.send(time.Now())
	}
}

// timeoutError is that there is no answer in time.
func (q *pending) timeoutError() error {
	if q.withdraw() {
		return errNotSentInTime
	}
	if q.op.Writes() {
		return fmt.Errorf("%w: %s did not answer in time; the %s may have been applied: repeat it",
			events.ErrUnknown, q.awaitedNode(), q.op)
	}
	return fmt.Errorf("%w: %s did not answer", events.ErrOwnerOffline, q.awaitedNode())
}

// withdraw takes back the tries that still wait for a message on the bus, and reports whether these were all.
func (q *pending) withdraw() (all bool) {
	for i := range q.tried {
		t := &q.attempts[i]
		if bus, ok := t.conn.(*busConn); ok && !t.done && bus.withdraw(t.number) {
			t.done = true
			q.outstanding--
		}
	}
	return q.outstanding == 0
}

// awaitedNode names the node whose answer is missing. If the request went through a node that does not own the key, either
// of the two may be the silent one.
func (q *pending) awaitedNode() string {
	asked, owners := q.tried[0], q.m.Names(q.m.Owners(q.key, nil))
	if q.op.Writes() { // it was sent to the last one only
		asked = q.tried[len(q.tried)-1]
	}
	if slices.Contains(owners, asked) {
		return asked
	}
	return fmt.Sprintf("%s (asked through %s)", owners[0], asked)
}

// abandon takes no more replies.
func (q *pending) abandon() {
	for i := range q.tried {
		t := &q.attempts[i]
		if t.done {
			continue
		}
		if !t.conn.Forget(t.number) {
			<-q.replies // it is being received
		}
		q.outstanding--
	}
}

// nodeConn leads to one node: a connection of its own, which is a [mux.Conn], or the bus.
type nodeConn interface {
	Send(r mux.Request, to mux.Receiver) (number uint64, err error)
	Forget(number uint64) (waits bool)
}

// router leads to the nodes. It picks who is to bring a request to its end: any node can, the first
// owner that is up does it soonest. Over the bus it asks as long as there is no connection: no request
// waits for one to be made.
type router struct {
	client *Client
	dialer nodeDialer
	direct bool          // connections are made; else everything goes over the bus
	entry  *tcpTransport // leads to the only node that can be reached, see [ConnectTCP]; nil: there is a bus

	mu      sync.Mutex // guards what follows
	routes  map[string]*nodeRoute
	pinging map[*mux.Conn]string // the nodes that were asked whether they are there, and have not answered
}

// nodeRoute is what is known of one node.
type nodeRoute struct {
	node        string
	conn        *mux.Conn // nil: there is none
	bus         *busConn
	known       bool      // it has said what follows
	outcomes    bool      // it brings requests to their ends: nodes of earlier versions do not
	addr        string    // where it listens
	connecting  bool      // somebody makes a connection
	lastAttempt time.Time // when that was in vain last; zero: it was not
	backoff     time.Duration
}

const (
	minBackoff = 250 * time.Millisecond // after a node could not be reached
	maxBackoff = time.Minute
)

func newRouter(c *Client) *router {
	r := &router{client: c, routes: map[string]*nodeRoute{}, pinging: map[*mux.Conn]string{}}
	r.entry, _ = c.transport.(*tcpTransport)
	return r
}

// enableTCP has connections made to the nodes. It is called before anybody is asked.
func (r *router) enableTCP(d nodeDialer) { r.dialer, r.direct = d, true }

// pick is whom to ask for key, and how, but for those who were asked already: its first owner that is up, else
// another one, else whoever is up. A connection comes before the bus. It returns nil when there is nobody left.
func (r *router) pick(m *placement.Map, key []byte, asked []string, now time.Time) (node string, by nodeConn) {
	if r.entry != nil {
		return r.pickEntry(asked)
	}
	var room [8]int
	owners := m.Owners(key, room[:0])
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, overTCP := range []bool{true, false} {
		for i := range len(owners) + m.Len() {
			number := i - len(owners)
			if number < 0 {
				number = owners[i]
			}
			name := m.NodeName(number)
			if !r.client.presence.Up(name, now) || slices.Contains(asked, name) {
				continue
			}
			to := r.route(name)
			if overTCP && to.conn != nil {
				return name, to.conn
			}
			if !overTCP && to.outcomes {
				return name, to.bus
			}
		}
	}
	return "", nil
}

// route is that to a node; where there is no connection one is made in the background. mu must be held.
func (r *router) route(node string) *nodeRoute {
	to := r.routes[node]
	if to == nil {
		to = &nodeRoute{node: node, bus: newBusConn(r.client, node), backoff: minBackoff}
		r.routes[node] = to
	}
	if to.conn == nil && !to.connecting && (r.direct || !to.known) && (to.lastAttempt.IsZero() || time.Since(to.lastAttempt) > to.backoff) {
		to.connecting = true
		r.client.spawn(func() { r.connect(to) })
	}
	return to
}

// pickEntry is the entry node; again where its connection has failed, as it may have been started anew.
func (r *router) pickEntry(asked []string) (node string, by nodeConn) {
	conn := r.entry.connection()
	select {
	case <-conn.ready:
		if conn.err != nil || !conn.outcomes {
			return "", nil
		}
	default:
	}
	if len(asked) > 1 {
		return "", nil
	}
	return r.entry.addr, conn
}

// update takes what nodes say of themselves.
func (r *router) update(infos []events.Info) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range infos {
		r.route(infos[i].Node).update(&infos[i])
	}
}

func (to *nodeRoute) update(info *events.Info) {
	to.known, to.outcomes, to.addr = true, info.Outcomes, info.Addresses.TCP
}

// connect learns what is to be known of a node, and makes a connection to it and serves that.
func (r *router) connect(to *nodeRoute) {
	err := r.fetchInfo(to)
	if err == nil && r.direct {
		err = r.serve(to, mux.New())
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	to.conn, to.connecting, to.lastAttempt = nil, false, time.Now()
	if to.backoff = min(2*to.backoff, maxBackoff); err == nil {
		to.backoff = minBackoff
	}
	to.known = to.known && err == nil // its address may be another one by now
}

// fetchInfo asks a node what is to be known of it, unless it has said that.
func (r *router) fetchInfo(to *nodeRoute) error {
	r.mu.Lock()
	known := to.known
	r.mu.Unlock()
	if known {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.client.ctx, r.client.timeout)
	defer cancel()
	_, err := r.client.transport.Ask(ctx, to.node, idempotentMessage(events.OpInfo, nil), func(reply []byte) bool {
		info, err := events.DecodeInfo(reply)
		if err != nil || info.Node != to.node {
			return false
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		to.update(&info)
		return true
	})
	return err
}

// serve makes a connection to a node, and serves it until it ends. An error says that there was none.
func (r *router) serve(to *nodeRoute, conn *mux.Conn) error {
	ctx, cancel := context.WithTimeout(r.client.ctx, r.client.timeout)
	defer cancel()
	r.mu.Lock()
	addr := to.addr
	r.mu.Unlock()
	m, err := r.client.currentMap(ctx)
	if err != nil {
		return err
	}
	wire, err := r.dialer.dialNode(ctx, addr, mux.Hello{Cluster: m.Name(), To: to.node, Map: m.ID(), Numbered: true})
	if err != nil {
		return err
	}
	r.mu.Lock()
	to.conn = conn
	r.mu.Unlock()
	defer context.AfterFunc(r.client.ctx, func() { conn.Fail(errClosed) })()
	_ = conn.Run(wire, false)
	r.mu.Lock()
	defer r.mu.Unlock()
	to.conn = nil
	return nil
}

// pingSlowNode finds out whether a node is there at all that has not answered for a while. If it is not, others are asked
// from now on, until it is heard again. Then it may be another process, elsewhere: a connection on which nothing has
// come for the time of a request leads nowhere, and ends.
func (r *router) pingSlowNode(t *attempt) {
	conn, ok := t.conn.(*mux.Conn)
	if entry, isEntry := t.conn.(*entryConn); isEntry {
		conn, ok = entry.Conn, true
	}
	if !ok || conn.Heard().After(t.sent) { // it answers others; of who is asked over the bus beats are heard
		return
	}
	r.mu.Lock()
	_, doubted := r.pinging[conn]
	r.pinging[conn] = t.node
	r.mu.Unlock()
	if doubted {
		return
	}
	node, sent := t.node, time.Now()
	silent := time.AfterFunc(hedgeDelay, func() { r.client.presence.Unanswered(node, sent, time.Now()) })
	heard := func(err error) {
		silent.Stop()
		if err == nil {
			r.client.presence.Heard(node, events.Version{}, 0, time.Now())
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.pinging, conn)
	}
	ping := mux.Request{Op: mux.OpPing, Until: sent.Add(max(r.client.timeout, DefaultTimeout))}
	if _, err := conn.Send(ping, receiverFunc(func(_ []byte, err error) { heard(err) })); err != nil {
		heard(err)
	}
}

// isPinging reports whether a node was asked whether it is there, and still has time to answer.
func (r *router) isPinging(node string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Contains(slices.Collect(maps.Values(r.pinging)), node)
}
