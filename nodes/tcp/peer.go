package tcp

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/coordinator"
	"dht/nodes/tcp/mux"
	"dht/nodes/tcp/resp"
)

var (
	errClosing = errors.New("this node is closing") // nothing is asked any more
)

// Peer is another node, as this one asks it for its clients. Safe for concurrent use.
type Peer interface {
	coordinator.Peer
	// Forward hands on a message as it came, and its reply as it comes. The node has
	// the time within to answer, or the usual where that is longer. done is called once,
	// maybe before Forward returns, with the reply or a *[coordinator.NoAnswer]; it must
	// not block. message must stay untouched until then.
	Forward(op events.Op, message []byte, within time.Duration, done func(reply []byte, err error))
}

// peer is another node, over TCP or, as long as no address of it is known, elsewhere.
type peer struct {
	pool      *Pool
	name      string
	addr      string // as the cluster file says; empty where it does not
	elsewhere Peer   // nil: there is no other way
	link      link

	messages sync.Pool // room to encode one in, *[]byte

	mu   sync.Mutex // guards what follows
	conn *mux.Conn  // nil: there is none
	at   string     // where it was reached last
	why  string     // it cannot be reached; empty when it can, or nobody has tried
}

func newPeer(pl *Pool, name string) *peer {
	p := &peer{pool: pl, name: name, addr: pl.Peers[name],
		messages: sync.Pool{New: func() any { return new([]byte) }}}
	if pl.FallbackPeer != nil && p.addr == "" {
		p.elsewhere = pl.FallbackPeer(name)
	}
	return p
}

// listens reports whether an address of the peer is known.
func (p *peer) listens() bool {
	return p.addr != "" || len(p.addresses()) > 0
}

// reply gets what a peer has replied, or a *[mux.Error].
type reply func(text []byte, err error)

// Receive implements [mux.Receiver].
func (r reply) Receive(text []byte, err error) { r(text, err) }

// send asks the peer, which may take the time within; 0 is the usual. done is called once, maybe before send
// returns, with the reply, which is valid until it returns, or a *[mux.Error]; it must not block. message is not used
// after send has returned.
func (p *peer) send(op events.Op, message []byte, within time.Duration, done reply) {
	if within <= 0 {
		within = p.pool.Timeout
	}
	r := mux.Request{Op: op, Message: message, Until: time.Now().Add(within)}
	for again := true; ; again = false { // once more where the connection has ended just now
		conn, err := p.connection()
		if err == nil {
			_, err = conn.Send(r, done)
		}
		if err == nil {
			return
		}
		if conn == nil || !again {
			done(nil, unsent(err))
			return
		}
		p.lost(conn)
	}
}

// unsent is err, of which it is sure that nothing was sent.
func unsent(err error) error {
	if errors.As(err, new(*mux.Error)) {
		return err
	}
	return &mux.Error{Cause: err}
}

// Send asks the peer, which has as long as the requests say, or the usual time.
func (p *peer) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	if p.elsewhere != nil && !p.listens() {
		p.elsewhere.Send(op, reqs, done)
		return
	}
	within := time.Duration(0)
	for i := range reqs {
		if reqs[i].Left <= 0 {
			reqs[i].Left = p.pool.Timeout.Milliseconds()
		}
		within = max(within, time.Duration(reqs[i].Left)*time.Millisecond)
	}
	n, room := len(reqs), p.messages.Get().(*[]byte)
	*room = events.AppendRequests((*room)[:0], reqs...)
	p.send(op, *room, within, func(text []byte, err error) {
		if err != nil {
			done(nil, noAnswer(err))
			return
		}
		done(events.AnswersOf(p.name, op, bytes.Clone(text), n))
	})
	if cap(*room) <= maxKeepOut {
		p.messages.Put(room)
	}
}

// Forward implements [Peer].
func (p *peer) Forward(op events.Op, message []byte, within time.Duration, done func([]byte, error)) {
	if p.elsewhere != nil && !p.listens() {
		p.elsewhere.Forward(op, message, within, done)
		return
	}
	within = max(within, p.pool.Timeout)
	p.send(op, message, within, func(text []byte, err error) { done(bytes.Clone(text), noAnswer(err)) })
}

// noAnswer says for the coordinator why a peer has not replied.
func noAnswer(err error) error {
	if failed := (*mux.Error)(nil); errors.As(err, &failed) {
		return &coordinator.NoAnswer{Sent: failed.Sent, Overdue: errors.Is(err, mux.ErrOverdue), Cause: failed}
	}
	return err
}

// connection is that to the peer. Where there is none one begins: what is sent waits for it.
func (p *peer) connection() (*mux.Conn, error) {
	listens := p.listens()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.conn != nil:
		return p.conn, nil
	case !listens:
		return nil, errors.New("the cluster file gives it no tcp address")
	case p.pool.ctx.Err() != nil:
		return nil, errClosing
	}
	conn := mux.New()
	p.conn = conn
	p.pool.wait.Go(func() { p.run(conn) })
	return conn, nil
}

// run makes a connection and serves it until it fails or the server closes.
func (p *peer) run(conn *mux.Conn) {
	defer context.AfterFunc(p.pool.ctx, func() { conn.Fail(errClosing) })()
	defer p.lost(conn)
	clock := p.pool.node.Clock
	begun := clock.Now()
	wire, ordered, err := p.connect()
	for errors.Is(err, os.ErrDeadlineExceeded) && conn.Waits() { // somebody has more time than usual
		wire, ordered, err = p.connect()
	}
	if p.pool.ctx.Err() == nil && !p.mayBeStarting(err) {
		p.note(err)
	}
	if err != nil {
		if errors.Is(err, syscall.ECONNREFUSED) {
			p.pool.node.Members().Gone(p.name, begun, clock.Now())
		}
		p.link.failed.Store(true)
		conn.Fail(err)
		return
	}
	p.link.begin()
	_ = conn.Run(wire, ordered)
	p.link.end()
	select {
	case p.pool.lost <- struct{}{}:
	default:
	}
}

// hangUp ends the connection.
func (p *peer) hangUp(why error) {
	p.mu.Lock()
	conn := p.conn
	p.mu.Unlock()
	if conn != nil {
		conn.Fail(why)
	}
}

// lost forgets a connection that has failed.
func (p *peer) lost(conn *mux.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn == conn {
		p.conn = nil
	}
}

// mayBeStarting reports whether nobody listens yet, at the first try: nodes of one cluster are often started
// together.
func (p *peer) mayBeStarting(err error) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return errors.Is(err, syscall.ECONNREFUSED) && p.at == "" && !p.link.failed.Load()
}

// note says once why the peer cannot be reached, and that it can be again.
func (p *peer) note(err error) {
	why := ""
	if failed := (*net.OpError)(nil); errors.As(err, &failed) {
		why = failed.Op + ": " + failed.Err.Error() // the whole has another port each time
	} else if err != nil {
		why = err.Error()
	}
	p.mu.Lock()
	before, at := p.why, p.at
	p.why = why
	p.mu.Unlock()
	switch {
	case why == before:
	case why == "":
		p.pool.Logger.Info("reached a node again", "node", p.name, "addr", at)
	default:
		p.pool.Logger.Warn("cannot reach a node", "node", p.name, "addr", p.addr, "err", err)
	}
}

// connect reaches the peer at one of its addresses. One where nobody answers leaves time
// for the others.
func (p *peer) connect() (conn net.Conn, ordered bool, err error) {
	ctx, cancel := context.WithTimeout(p.pool.ctx, p.pool.Timeout)
	defer cancel()
	addrs := p.addresses()
	until, _ := ctx.Deadline()
	for i, addr := range addrs {
		within, cancel := context.WithTimeout(ctx, time.Until(until)/time.Duration(len(addrs)-i))
		conn, ordered, failed := p.dial(within, addr)
		cancel()
		switch {
		case failed == nil:
			p.mu.Lock()
			defer p.mu.Unlock()
			p.at = addr
			return conn, ordered, nil
		case err == nil:
			err = failed
		default:
			err = fmt.Errorf("%w; %w", err, failed)
		}
	}
	return nil, false, err
}

// addresses are where the peer was reached last, where the cluster file says that it is,
// and where it says so itself; and if it is not reached there, where it was seen.
func (p *peer) addresses() (list []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := []string{p.at, p.addr, p.pool.address(p.name)}
	if p.why != "" {
		all = append(all, p.pool.seen(p.name))
	}
	for _, addr := range all {
		if addr != "" && !slices.Contains(list, addr) {
			list = append(list, addr)
		}
	}
	return list
}

// dial asks who listens there: another node is no peer. ordered says that it is of a version before numbers.
func (p *peer) dial(ctx context.Context, addr string) (_ net.Conn, ordered bool, err error) {
	var dialer net.Dialer
	plain, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, false, err
	}
	conn, err := p.encrypted(ctx, keptAlive(plain))
	if err != nil {
		_ = plain.Close()
		return nil, false, fmt.Errorf("speak TLS with %s: %w", addr, err)
	}
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	if ordered, err = p.handshake(conn); err != nil {
		_ = conn.Close()
		return nil, false, fmt.Errorf("ask who is at %s: %w", addr, err)
	}
	return wrapRawSocket(conn), ordered, conn.SetDeadline(time.Time{})
}

// encrypted is conn where nodes speak TLS with each other: another node at its end has shown its certificate.
func (p *peer) encrypted(ctx context.Context, conn net.Conn) (net.Conn, error) {
	if p.pool.Dial == nil {
		return conn, nil
	}
	encrypted := tls.Client(wrapRawSocket(conn), p.pool.Dial)
	if err := encrypted.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	if node := access.ByCertificate(encrypted.ConnectionState()); node == nil || node.Name != p.name {
		return nil, fmt.Errorf("%w: it shows the certificate of another node than %s", events.ErrConfig, p.name)
	}
	return encrypted, nil
}

// handshake makes sure that the peer is at the other end. Whether it goes by the same map each
// request asks by itself.
func (p *peer) handshake(conn net.Conn) (ordered bool, err error) {
	reply, err := resp.Once(conn, []byte("DHT"), []byte(events.OpInfo))
	if err != nil {
		return false, err
	}
	if err := p.admit(reply); err != nil {
		return false, err
	}
	hello := p.pool.Hello(p.name, "")
	hello.Numbered = true
	answer, err := hello.Greet(conn)
	return !answer.Numbered, err
}

// admit takes what the node at the peer's address says of itself.
func (p *peer) admit(reply resp.Reply) error {
	if reply.Kind != '$' {
		return fmt.Errorf("it answers %q", reply.Text)
	}
	info, err := events.DecodeInfo(reply.Text)
	if err != nil {
		return err
	}
	// Somebody else's node there is no reason to stop: this peer is not reached.
	if cluster := p.pool.node.Map().Name(); info.Node != p.name || info.Cluster.Name != cluster {
		return fmt.Errorf("%w: it is node %q of cluster %q, not %q of %q",
			events.ErrConfig, info.Node, info.Cluster.Name, p.name, cluster)
	}
	if err := p.pool.handleInfo(info); err != nil {
		return err
	}
	p.pool.node.Members().Locate(info)
	return nil
}
