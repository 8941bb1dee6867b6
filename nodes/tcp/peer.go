package tcp

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"dht/events"
	"dht/nodes"
	"dht/nodes/access"
	"dht/nodes/coordinator"
	"dht/nodes/tcp/mux"
	"dht/nodes/tcp/resp"
)

var (
	errClosing = errors.New("this node is closing")
)

// Peer is another node, to which this one sends requests on behalf of its clients. It is safe for concurrent use.
type Peer interface {
	coordinator.Peer
	// Forward sends an encoded message and returns the reply undecoded. The timeout is within or the default, whichever
	// is longer. done is called once, possibly before Forward returns, with the reply or a *[coordinator.NoAnswer]; it
	// must not block. The caller must not modify message until then.
	Forward(op events.Op, message []byte, within time.Duration, done func(reply []byte, err error))
}

// peer implements [Peer] over TCP. It uses the fallback while no address is known.
type peer struct {
	pool     *Pool
	name     string
	addr     string // from the cluster file; may be empty
	fallback Peer   // may be nil
	link     link

	buffers sync.Pool // of *[]byte, for encoding requests

	certified atomic.Pointer[certifiedConn] // the last connection that completed a TLS handshake

	mu       sync.Mutex // guards what follows
	conn     *mux.Conn  // nil while disconnected
	lastAddr string     // address of the last successful dial
	lastErr  string     // why the last dial failed; empty if it succeeded or there was none
}

// certifiedConn is the connection below TLS, with the certificate of its other end.
type certifiedConn struct {
	net.Conn
	certificate *x509.Certificate
}

func newPeer(pl *Pool, name string) *peer {
	p := &peer{pool: pl, name: name, addr: pl.Peers[name],
		buffers: sync.Pool{New: func() any { return new([]byte) }}}
	if pl.FallbackPeer != nil && p.addr == "" {
		p.fallback = pl.FallbackPeer(name)
	}
	return p
}

// hasAddress reports whether any address of the peer is known.
func (p *peer) hasAddress() bool {
	return p.addr != "" || len(p.addresses()) > 0
}

// replyFunc receives a peer's reply, or a *[mux.Error].
type replyFunc func(text []byte, err error)

// Receive implements [mux.Receiver].
func (r replyFunc) Receive(text []byte, err error) { r(text, err) }

// send sends a request to the peer. A timeout of 0 means the default. done is called once, possibly before send
// returns, with the reply or a *[mux.Error]; it must not block or retain the reply. send does not retain message.
func (p *peer) send(op events.Op, message []byte, timeout time.Duration, done replyFunc) {
	if timeout <= 0 {
		timeout = p.pool.Timeout
	}
	r := mux.Request{Op: op, Message: message, Until: time.Now().Add(timeout)}
	for retry := true; ; retry = false { // retry once if the connection has just broken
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

// notSentError wraps the error of a request that was certainly not sent.
func notSentError(err error) error {
	if errors.As(err, new(*mux.Error)) {
		return err
	}
	return &mux.Error{Cause: err}
}

// Send implements [coordinator.Peer]. It waits for the longest timeout in reqs; those without one get the default.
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

// toNoAnswer converts a *[mux.Error] to a *[coordinator.NoAnswer].
func toNoAnswer(err error) error {
	if muxErr := (*mux.Error)(nil); errors.As(err, &muxErr) {
		return &coordinator.NoAnswer{Sent: muxErr.Sent, Overdue: errors.Is(err, mux.ErrOverdue), Cause: muxErr}
	}
	return err
}

// connection returns the connection to the peer, and starts to dial if there is none. Requests queue up meanwhile.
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

// run dials the peer and serves conn until it fails or the pool is canceled.
func (p *peer) run(conn *mux.Conn) {
	defer context.AfterFunc(p.pool.ctx, func() { conn.Fail(errClosing) })()
	defer p.clearConn(conn)
	clock := p.pool.node.Clock
	start := clock.Now()
	wire, ordered, err := p.connect()
	for errors.Is(err, os.ErrDeadlineExceeded) && conn.Waits() { // a request has a longer timeout than the dial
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

// disconnect fails the current connection, if any.
func (p *peer) disconnect(cause error) {
	p.mu.Lock()
	conn := p.conn
	p.mu.Unlock()
	if conn != nil {
		conn.Fail(cause)
	}
}

// clearConn drops a failed connection, so that the next request dials again.
func (p *peer) clearConn(conn *mux.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn == conn {
		p.conn = nil
	}
}

// mayBeStarting reports whether err is a refusal of the very first dial. That is not worth a warning, because the nodes
// of a cluster are often started together.
func (p *peer) mayBeStarting(err error) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return errors.Is(err, syscall.ECONNREFUSED) && p.lastAddr == "" && !p.link.failed.Load()
}

// recordDialResult stores the result of a dial, and logs it if it differs from the previous one.
func (p *peer) recordDialResult(err error) {
	reason := ""
	if opErr := (*net.OpError)(nil); errors.As(err, &opErr) {
		reason = opErr.Op + ": " + opErr.Err.Error() // omit the local port, which differs each time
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

// connect tries the peer's addresses in order. They share the timeout, so that an unresponsive address leaves time for
// the others.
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

// addresses returns the addresses to try: the last one that worked, the configured one, the advertised one and, after a
// failed dial, the observed one.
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

// dial connects to addr and verifies that the peer is there. ordered reports that the peer runs an older version, which
// does not number requests and replies in order.
func (p *peer) dial(ctx context.Context, addr string) (_ net.Conn, ordered bool, err error) {
	var dialer net.Dialer
	plain, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, false, err
	}
	conn, err := p.startTLS(ctx, withKeepAlive(plain))
	if err != nil {
		_ = plain.Close()
		return nil, false, fmt.Errorf("TLS handshake with %s: %w", addr, err)
	}
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	if ordered, err = p.handshake(conn); err != nil {
		_ = conn.Close()
		return nil, false, fmt.Errorf("identify the node at %s: %w", addr, err)
	}
	return wrapRawSocket(conn), ordered, conn.SetDeadline(time.Time{})
}

// startTLS performs the TLS handshake and verifies that the certificate is the peer's. It returns conn itself if the
// cluster does not use TLS.
func (p *peer) startTLS(ctx context.Context, conn net.Conn) (net.Conn, error) {
	if p.pool.Dial == nil {
		return conn, nil
	}
	tlsConn := tls.Client(wrapRawSocket(conn), p.pool.Dial)
	if err := tlsConn.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	if node := access.ByCertificate(tlsConn.ConnectionState()); node == nil || node.Name != p.name {
		return nil, fmt.Errorf("%w: its certificate is not that of %s", events.ErrConfig, p.name)
	}
	p.certified.Store(&certifiedConn{conn, tlsConn.ConnectionState().PeerCertificates[0]})
	return tlsConn, nil
}

// handshake verifies the peer's identity and negotiates numbered requests. Each request checks for itself that both
// nodes use the same map.
func (p *peer) handshake(conn net.Conn) (ordered bool, err error) {
	query := p.pool.node.NewInfoQuery()
	reply, err := resp.Once(conn, []byte("DHT"), []byte(events.OpInfo), query.Message())
	if err != nil {
		return false, err
	}
	if err := p.verifyInfo(query, reply); err != nil {
		return false, err
	}
	hello := p.pool.Hello(p.name, "")
	hello.Numbered = true
	answer, err := hello.Greet(conn)
	return !answer.Numbered, err
}

// verifyInfo checks that reply describes the expected node, and records the description.
func (p *peer) verifyInfo(query nodes.InfoQuery, reply resp.Reply) error {
	if reply.Kind != '$' {
		return fmt.Errorf("unexpected reply %q", reply.Text)
	}
	info, err := query.DecodeReply(reply.Text)
	if err != nil {
		return err
	}
	// A different node at this address is not fatal: the peer is merely unreachable.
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
