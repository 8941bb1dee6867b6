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
	pool     *Pool
	name     string
	addr     string // as the cluster file says; empty where it does not
	fallback Peer   // nil: there is no other way
	link     link

	buffers sync.Pool // room to encode one in, *[]byte

	mu       sync.Mutex // guards what follows
	conn     *mux.Conn  // nil: there is none
	lastAddr string     // where it was reached last
	lastErr  string     // it cannot be reached; empty when it can, or nobody has tried
}

func newPeer(pl *Pool, name string) *peer {
	p := &peer{pool: pl, name: name, addr: pl.Peers[name],
		buffers: sync.Pool{New: func() any { return new([]byte) }}}
	if pl.FallbackPeer != nil && p.addr == "" {
		p.fallback = pl.FallbackPeer(name)
	}
	return p
}

// hasAddress reports whether an address of the peer is known.
func (p *peer) hasAddress() bool {
	return p.addr != "" || len(p.addresses()) > 0
}

// replyFunc gets what a peer has replied, or a *[mux.Error].
type replyFunc func(text []byte, err error)

// Receive implements [mux.Receiver].
func (r replyFunc) Receive(text []byte, err error) { r(text, err) }

// send asks the peer, which may take the time within; 0 is the usual. done is called once, maybe before send
// returns, with the reply, which is valid until it returns, or a *[mux.Error]; it must not block. message is not used
// after send has returned.
func (p *peer) send(op events.Op, message []byte, timeout time.Duration, done replyFunc) {
	if timeout <= 0 {
		timeout = p.pool.Timeout
	}
	r := mux.Request{Op: op, Message: message, Until: time.Now().Add(timeout)}
	for retry := true; ; retry = false { // once more where the connection has ended just now
		conn, err := p.connection()
		if err == nil {
			_, err = conn.Send(r, done)
		}
		if err == nil {
			return
		}
		if conn == nil || !retry {
			done(nil, notSentError(err))
			return
		}
		p.clearConn(conn)
	}
}

// notSentError is err, of which it is sure that nothing was sent.
func notSentError(err error) error {
	if errors.As(err, new(*mux.Error)) {
		return err
	}
	return &mux.Error{Cause: err}
}

// Send asks the peer, which has as long as the requests say, or the usual time.
func (p *peer) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	if p.fallback != nil && !p.hasAddress() {
		p.fallback.Send(op, reqs, done)
		return
	}
	timeout := time.Duration(0)
	for i := range reqs {
		if reqs[i].Left <= 0 {
			reqs[i].Left = p.pool.Timeout.Milliseconds()
		}
		timeout = max(timeout, time.Duration(reqs[i].Left)*time.Millisecond)
	}
	n, buf := len(reqs), p.buffers.Get().(*[]byte)
	*buf = events.AppendRequests((*buf)[:0], reqs...)
	p.send(op, *buf, timeout, func(text []byte, err error) {
		if err != nil {
			done(nil, toNoAnswer(err))
			return
		}
		done(events.AnswersOf(p.name, op, bytes.Clone(text), n))
	})
	if cap(*buf) <= maxReusedBuffer {
		p.buffers.Put(buf)
	}
}

// Forward implements [Peer].
func (p *peer) Forward(op events.Op, message []byte, timeout time.Duration, done func([]byte, error)) {
	if p.fallback != nil && !p.hasAddress() {
		p.fallback.Forward(op, message, timeout, done)
		return
	}
	timeout = max(timeout, p.pool.Timeout)
	p.send(op, message, timeout, func(text []byte, err error) { done(bytes.Clone(text), toNoAnswer(err)) })
}

// toNoAnswer says for the coordinator why a peer has not replied.
func toNoAnswer(err error) error {
	if muxErr := (*mux.Error)(nil); errors.As(err, &muxErr) {
		return &coordinator.NoAnswer{Sent: muxErr.Sent, Overdue: errors.Is(err, mux.ErrOverdue), Cause: muxErr}
	}
	return err
}

// connection is that to the peer. Where there is none one begins: what is sent waits for it.
func (p *peer) connection() (*mux.Conn, error) {
	hasAddress := p.hasAddress()
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.conn != nil:
		return p.conn, nil
	case !hasAddress:
		return nil, errors.New("the cluster file gives it no tcp address")
	case p.pool.ctx.Err() != nil:
		return nil, errClosing
	}
	conn := mux.New()
	p.conn = conn
	p.pool.wg.Go(func() { p.run(conn) })
	return conn, nil
}

// run makes a connection and serves it until it fails or the server closes.
func (p *peer) run(conn *mux.Conn) {
	defer context.AfterFunc(p.pool.ctx, func() { conn.Fail(errClosing) })()
	defer p.clearConn(conn)
	clock := p.pool.node.Clock
	start := clock.Now()
	wire, ordered, err := p.connect()
	for errors.Is(err, os.ErrDeadlineExceeded) && conn.Waits() { // somebody has more time than usual
		wire, ordered, err = p.connect()
	}
	if p.pool.ctx.Err() == nil && !p.mayBeStarting(err) {
		p.recordDialResult(err)
	}
	if err != nil {
		if errors.Is(err, syscall.ECONNREFUSED) {
			p.pool.node.Members().Gone(p.name, start, clock.Now())
		}
		p.link.failed.Store(true)
		conn.Fail(err)
		return
	}
	p.link.connected()
	_ = conn.Run(wire, ordered)
	p.link.disconnected()
	select {
	case p.pool.connLost <- struct{}{}:
	default:
	}
}

// disconnect ends the connection.
func (p *peer) disconnect(cause error) {
	p.mu.Lock()
	conn := p.conn
	p.mu.Unlock()
	if conn != nil {
		conn.Fail(cause)
	}
}

// clearConn forgets a connection that has failed.
func (p *peer) clearConn(conn *mux.Conn) {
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
	return errors.Is(err, syscall.ECONNREFUSED) && p.lastAddr == "" && !p.link.failed.Load()
}

// recordDialResult says once why the peer cannot be reached, and that it can be again.
func (p *peer) recordDialResult(err error) {
	reason := ""
	if opErr := (*net.OpError)(nil); errors.As(err, &opErr) {
		reason = opErr.Op + ": " + opErr.Err.Error() // the whole has another port each time
	} else if err != nil {
		reason = err.Error()
	}
	p.mu.Lock()
	before, addr := p.lastErr, p.lastAddr
	p.lastErr = reason
	p.mu.Unlock()
	switch {
	case reason == before:
	case reason == "":
		p.pool.Logger.Info("reached a node again", "node", p.name, "addr", addr)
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
	deadline, _ := ctx.Deadline()
	for i, addr := range addrs {
		dialCtx, cancel := context.WithTimeout(ctx, time.Until(deadline)/time.Duration(len(addrs)-i))
		conn, ordered, dialErr := p.dial(dialCtx, addr)
		cancel()
		switch {
		case dialErr == nil:
			p.mu.Lock()
			defer p.mu.Unlock()
			p.lastAddr = addr
			return conn, ordered, nil
		case err == nil:
			err = dialErr
		default:
			err = fmt.Errorf("%w; %w", err, dialErr)
		}
	}
	return nil, false, err
}

// addresses are where the peer was reached last, where the cluster file says that it is,
// and where it says so itself; and if it is not reached there, where it was seen.
func (p *peer) addresses() (list []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := []string{p.lastAddr, p.addr, p.pool.address(p.name)}
	if p.lastErr != "" {
		all = append(all, p.pool.observedAddress(p.name))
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
	conn, err := p.startTLS(ctx, withKeepAlive(plain))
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

// startTLS is conn where nodes speak TLS with each other: another node at its end has shown its certificate.
func (p *peer) startTLS(ctx context.Context, conn net.Conn) (net.Conn, error) {
	if p.pool.Dial == nil {
		return conn, nil
	}
	tlsConn := tls.Client(wrapRawSocket(conn), p.pool.Dial)
	if err := tlsConn.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	if node := access.ByCertificate(tlsConn.ConnectionState()); node == nil || node.Name != p.name {
		return nil, fmt.Errorf("%w: it shows the certificate of another node than %s", events.ErrConfig, p.name)
	}
	return tlsConn, nil
}

// handshake makes sure that the peer is at the other end. Whether it goes by the same map each
// request asks by itself.
func (p *peer) handshake(conn net.Conn) (ordered bool, err error) {
	reply, err := resp.Once(conn, []byte("DHT"), []byte(events.OpInfo))
	if err != nil {
		return false, err
	}
	if err := p.verifyInfo(reply); err != nil {
		return false, err
	}
	hello := p.pool.Hello(p.name, "")
	hello.Numbered = true
	answer, err := hello.Greet(conn)
	return !answer.Numbered, err
}

// verifyInfo takes what the node at the peer's address says of itself.
func (p *peer) verifyInfo(reply resp.Reply) error {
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
