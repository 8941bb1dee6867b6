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

// pending is a request sent to a single node, whose answer is the outcome. If the node is slow, a read is also sent to
// another node. A write that was sent is never sent again. Values are pooled; see free.
type pending struct {
	client   *Client
	op       events.Op
	key      []byte
	m        *placement.Map
	deadline time.Time
	entry    []byte // the encoded request

	tried       []string // the node of each attempt
	attempts    [maxDirectAttempts]attempt
	replies     chan *attempt // buffered for all attempts
	outstanding int           // attempts without a reply
	timer       *time.Timer
}

// maxDirectAttempts is the number of nodes that one request may be sent to.
const maxDirectAttempts = 4

// attempt is one transmission of a request, and its answer.
type attempt struct {
	request *pending
	node    string
	conn    nodeConn
	number  uint64
	sent    time.Time
	done    bool // answered or abandoned
	answer  events.Answer
	err     error // why there is no answer; usually a [*mux.Error]
}

// Receive implements [mux.Receiver].
func (t *attempt) Receive(reply []byte, err error) {
	if err == nil {
		_, err = events.NextAnswer(reply, &t.answer)
		t.answer.Value = bytes.Clone(t.answer.Value) // the connection reuses reply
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

// newPending encodes r into a pending from the pool.
func (c *Client) newPending(m *placement.Map, op events.Op, r *events.Request, until time.Time) *pending {
	q, _ := c.pendingPool.Get().(*pending)
	q.op, q.key, q.m, q.deadline = op, r.Key, m, until
	q.entry = r.AppendTo(q.entry[:0], false)
	return q
}

// free returns q to the pool. The caller must not use it afterwards.
func (q *pending) free() {
	for i := range q.tried {
		q.attempts[i] = attempt{request: q, answer: events.Answer{Node: q.attempts[i].answer.Node}}
	}
	clear(q.tried)
	q.tried, q.key, q.m = q.tried[:0], nil, nil
	if cap(q.entry) > maxBatchBytes {
		q.entry = nil
	}
	q.client.pendingPool.Put(q)
}

// hedgeDelay is how long a node may take to answer before a read is also sent to another node.
const hedgeDelay = 50 * time.Millisecond

// send sends the request to the next node. It returns false if no node is left.
func (q *pending) send(now time.Time) bool {
	for len(q.tried) < maxDirectAttempts {
		node, conn := q.client.router.pick(q.m, q.key, q.tried, now)
		if conn == nil {
			return false
		}
		t := &q.attempts[len(q.tried)]
		q.tried = append(q.tried, node)
		t.node, t.conn, t.sent = node, conn, now
		number, err := conn.Send(mux.Request{Op: q.op, Message: q.entry}, t) // t may be answered before Send returns
		if err == nil {
			t.number = number
			q.outstanding++
			return true
		}
		t.done = true
	}
	return false
}

// await returns the first answer, or an error if none arrives.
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
		t.done = true
		if t.err == nil {
			return &t.answer, nil
		}
		if err := q.failOver(t); err != nil {
			return nil, err
		}
	}
}

// answersPromptly waits for the first node until hedgeTime, and reports whether it answered.
func (q *pending) answersPromptly(ctx context.Context) bool {
	t := q.nextReply(ctx, q.hedgeTime())
	if t == nil {
		return false
	}
	q.replies <- t // for await
	return t.err == nil
}

// hedgeTime returns the time from which the first node counts as slow.
func (q *pending) hedgeTime() time.Time {
	if at := q.attempts[0].sent.Add(hedgeDelay); at.Before(q.deadline) {
		return at
	}
	return q.deadline
}

// nextReply returns the next attempt that has ended, or nil if none ends in time. A queued reply counts even after
// until, because the requests of [Client.PutMany] are awaited in turn.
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

// failOver handles a failed attempt by trying another node, if that is safe. An error ends the request.
func (q *pending) failOver(t *attempt) error {
	connErr := (*mux.Error)(nil)
	unsent := errors.As(t.err, &connErr) && !connErr.Sent
	switch {
	case q.op.Writes() && !unsent:
		return fmt.Errorf("%w: %s does not answer, the %s may have been applied: %w",
			events.ErrUnknown, t.node, q.op, t.err)
	case q.send(time.Now()), q.outstanding > 0:
		return nil
	}
	return errNoDirectRoute
}

// errNoDirectRoute means that no single node could take the request. Nothing was applied, so it can be broadcast.
var errNoDirectRoute = errors.New("no node can take the request directly")

// hedge pings the slow node and, for a read, tries another node as well.
func (q *pending) hedge() {
	last := &q.attempts[len(q.tried)-1]
	q.client.router.pingSlowNode(last)
	if !q.op.Writes() {
		q.send(time.Now())
	}
}

// timeoutError returns the error for a request that was not answered in time.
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

// withdraw cancels the attempts that are still queued for the bus, and reports whether no others are outstanding.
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

// awaitedNode names the node whose answer is missing. If the request went through a node that does not own the key, it
// names both, because either may be unresponsive.
func (q *pending) awaitedNode() string {
	tried, owners := q.tried[0], q.m.Names(q.m.Owners(q.key, nil))
	if q.op.Writes() { // it was sent to the last one only
		tried = q.tried[len(q.tried)-1]
	}
	if slices.Contains(owners, tried) {
		return tried
	}
	return fmt.Sprintf("%s (via %s)", owners[0], tried)
}

// abandon cancels the outstanding attempts. No reply arrives after it returns.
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

// nodeConn carries requests to one node. It is a TCP connection ([mux.Conn]) or a [busConn].
type nodeConn interface {
	Send(r mux.Request, to mux.Receiver) (number uint64, err error)
	Forget(number uint64) (waits bool)
}

// router picks the node that completes a request, and maintains the connections to the nodes. Any node can complete
// any request, but the first owner that is up is fastest. Requests use the bus until a TCP connection is established,
// so none waits for a dial.
type router struct {
	client *Client
	dialer nodeDialer
	direct bool          // dial the nodes; otherwise use only the bus
	entry  *tcpTransport // the only reachable node, see [ConnectTCP]; nil if there is a bus

	mu      sync.Mutex // guards the fields below
	routes  map[string]*nodeRoute
	pinging map[*mux.Conn]string // connections with an unanswered ping, and their nodes
}

// nodeRoute is the router's state for one node.
type nodeRoute struct {
	node        string
	conn        *mux.Conn // nil if not connected
	bus         *busConn
	known       bool      // outcomes and addr are valid
	outcomes    bool      // the node completes requests; older releases do not
	addr        string    // its TCP address
	connecting  bool      // connect is running
	lastAttempt time.Time // when connect last returned; zero if it never has
	backoff     time.Duration
}

const (
	minBackoff = 250 * time.Millisecond // between attempts to connect to a node
	maxBackoff = time.Minute
)

func newRouter(c *Client) *router {
	r := &router{client: c, routes: map[string]*nodeRoute{}, pinging: map[*mux.Conn]string{}}
	r.entry, _ = c.transport.(*tcpTransport)
	return r
}

// enableTCP makes the router dial nodes with d. It must be called before the first request.
func (r *router) enableTCP(d nodeDialer) { r.dialer, r.direct = d, true }

// pick returns the node and the connection for a request for key, skipping the nodes in tried. Among the nodes that
// are up it prefers those with a TCP connection, and then the key's owners in order. It returns a nil connection if no
// node is left.
func (r *router) pick(m *placement.Map, key []byte, tried []string, now time.Time) (node string, conn nodeConn) {
	if r.entry != nil {
		return r.pickEntry(tried)
	}
	var buf [8]int
	owners := m.Owners(key, buf[:0])
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, overTCP := range []bool{true, false} {
		for i := range len(owners) + m.Len() {
			number := i - len(owners)
			if number < 0 {
				number = owners[i]
			}
			name := m.NodeName(number)
			if !r.client.presence.Up(name, now) || slices.Contains(tried, name) {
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

// route returns the state for node, and starts connecting in the background if needed. r.mu must be held.
func (r *router) route(node string) *nodeRoute {
	to := r.routes[node]
	if to == nil {
		to = &nodeRoute{node: node, bus: newBusConn(r.client, node), backoff: minBackoff}
		r.routes[node] = to
	}
	if to.conn == nil && !to.connecting && (r.direct || !to.known) &&
		(to.lastAttempt.IsZero() || time.Since(to.lastAttempt) > to.backoff) {
		to.connecting = true
		r.client.spawn(func() { r.connect(to) })
	}
	return to
}

// pickEntry is pick for [ConnectTCP]. It allows a second attempt, because the entry node may have restarted.
func (r *router) pickEntry(tried []string) (node string, by nodeConn) {
	conn := r.entry.connection()
	select {
	case <-conn.ready:
		if conn.err != nil || !conn.outcomes {
			return "", nil
		}
	default:
	}
	if len(tried) > 1 {
		return "", nil
	}
	return r.entry.addr, conn
}

// update records what the nodes report about themselves.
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

// connect fetches a node's info, dials the node and serves the connection until it ends.
func (r *router) connect(to *nodeRoute) {
	err := r.fetchInfo(to)
	if err == nil && r.direct {
		err = r.serve(to, mux.New())
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	to.conn, to.connecting, to.lastAttempt = nil, false, time.Now()
	to.backoff = min(2*to.backoff, maxBackoff)
	if err == nil {
		to.backoff = minBackoff
	}
	to.known = to.known && err == nil // its address may have changed
}

// fetchInfo requests the info of a node, unless it is already known.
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

// serve dials a node and serves the connection until it ends. It returns an error only if it could not connect.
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

// pingSlowNode checks whether the node of a slow attempt is alive. If it is not, requests avoid it until it responds
// again. A ping that goes unanswered for a request timeout closes the connection, because the node may have restarted
// at another address.
func (r *router) pingSlowNode(t *attempt) {
	conn, ok := t.conn.(*mux.Conn)
	if entry, isEntry := t.conn.(*entryConn); isEntry {
		conn, ok = entry.Conn, true
	}
	if !ok || conn.Heard().After(t.sent) { // it answers other requests; on the bus, heartbeats serve instead
		return
	}
	r.mu.Lock()
	_, inFlight := r.pinging[conn]
	r.pinging[conn] = t.node
	r.mu.Unlock()
	if inFlight {
		return
	}
	node, sent := t.node, time.Now()
	silent := time.AfterFunc(hedgeDelay, func() { r.client.presence.Unanswered(node, sent, time.Now()) })
	finish := func(err error) {
		silent.Stop()
		if err == nil {
			r.client.presence.Heard(node, events.Version{}, 0, time.Now())
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.pinging, conn)
	}
	ping := mux.Request{Op: mux.OpPing, Until: sent.Add(max(r.client.timeout, DefaultTimeout))}
	if _, err := conn.Send(ping, receiverFunc(func(_ []byte, err error) { finish(err) })); err != nil {
		finish(err)
	}
}

// isPinging reports whether a ping to node is outstanding.
func (r *router) isPinging(node string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Contains(slices.Collect(maps.Values(r.pinging)), node)
}
