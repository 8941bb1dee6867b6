package client

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/nodes/placement"
	"dht/nodes/tcp/mux"
)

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
	routes  map[string]*route
	doubted map[*mux.Conn]string // the nodes that were asked whether they are there, and have not answered
}

// route is what is known of one node.
type route struct {
	node     string
	conn     *mux.Conn // nil: there is none
	bus      *busConn
	known    bool      // it has said what follows
	outcomes bool      // it brings requests to their ends: nodes of earlier versions do not
	addr     string    // where it listens
	busy     bool      // somebody makes a connection
	failed   time.Time // when that was in vain last; zero: it was not
	pause    time.Duration
}

const (
	firstRetry = 250 * time.Millisecond // after a node could not be reached
	lastRetry  = time.Minute
)

func newRouter(c *Client) *router {
	r := &router{client: c, routes: map[string]*route{}, doubted: map[*mux.Conn]string{}}
	r.entry, _ = c.transport.(*tcpTransport)
	return r
}

// connectBy has connections made to the nodes. It is called before anybody is asked.
func (r *router) connectBy(d nodeDialer) { r.dialer, r.direct = d, true }

// next is whom to ask for key, and how, but for those who were asked already: its first owner that is up, else
// another one, else whoever is up. A connection comes before the bus. It returns nil when there is nobody left.
func (r *router) next(m *placement.Map, key []byte, asked []string, now time.Time) (node string, by nodeConn) {
	if r.entry != nil {
		return r.onlyNode(asked)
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
func (r *router) route(node string) *route {
	to := r.routes[node]
	if to == nil {
		to = &route{node: node, bus: newBusConn(r.client, node), pause: firstRetry}
		r.routes[node] = to
	}
	if to.conn == nil && !to.busy && (r.direct || !to.known) && (to.failed.IsZero() || time.Since(to.failed) > to.pause) {
		to.busy = true
		r.client.spawn(func() { r.connect(to) })
	}
	return to
}

// onlyNode is the entry node; again where its connection has failed, as it may have been started anew.
func (r *router) onlyNode(asked []string) (node string, by nodeConn) {
	conn := r.entry.connection()
	select {
	case <-conn.met:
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

// hear takes what nodes say of themselves.
func (r *router) hear(infos []events.Info) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range infos {
		r.route(infos[i].Node).hear(&infos[i])
	}
}

func (to *route) hear(info *events.Info) {
	to.known, to.outcomes, to.addr = true, info.Outcomes, info.Addresses.TCP
}

// connect learns what is to be known of a node, and makes a connection to it and serves that.
func (r *router) connect(to *route) {
	err := r.ask(to)
	if err == nil && r.direct {
		err = r.serve(to, mux.New())
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	to.conn, to.busy, to.failed = nil, false, time.Now()
	if to.pause = min(2*to.pause, lastRetry); err == nil {
		to.pause = firstRetry
	}
	to.known = to.known && err == nil // its address may be another one by now
}

// ask asks a node what is to be known of it, unless it has said that.
func (r *router) ask(to *route) error {
	r.mu.Lock()
	known := to.known
	r.mu.Unlock()
	if known {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.client.ctx, r.client.timeout)
	defer cancel()
	_, err := r.client.transport.Ask(ctx, to.node, message(events.OpInfo, nil), func(reply []byte) bool {
		info, err := events.DecodeInfo(reply)
		if err != nil || info.Node != to.node {
			return false
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		to.hear(&info)
		return true
	})
	return err
}

// serve makes a connection to a node, and serves it until it ends. An error says that there was none.
func (r *router) serve(to *route, conn *mux.Conn) error {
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
func (r *router) pingSlowNode(t *try) {
	conn, ok := t.by.(*mux.Conn)
	if entry, isEntry := t.by.(*entryConn); isEntry {
		conn, ok = entry.Conn, true
	}
	if !ok || conn.Heard().After(t.sent) { // it answers others; of who is asked over the bus beats are heard
		return
	}
	r.mu.Lock()
	_, doubted := r.doubted[conn]
	r.doubted[conn] = t.node
	r.mu.Unlock()
	if doubted {
		return
	}
	node, sent := t.node, time.Now()
	silent := time.AfterFunc(silentAfter, func() { r.client.presence.Unanswered(node, sent, time.Now()) })
	heard := func(err error) {
		silent.Stop()
		if err == nil {
			r.client.presence.Heard(node, events.Version{}, 0, time.Now())
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.doubted, conn)
	}
	ping := mux.Request{Op: mux.OpPing, Until: sent.Add(max(r.client.timeout, DefaultTimeout))}
	if _, err := conn.Send(ping, receiver(func(_ []byte, err error) { heard(err) })); err != nil {
		heard(err)
	}
}

// doubts reports whether a node was asked whether it is there, and still has time to answer.
func (r *router) doubts(node string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Contains(slices.Collect(maps.Values(r.doubted)), node)
}
