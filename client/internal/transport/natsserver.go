package transport

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events/link"
	"dht/events/util/chans"
	"dht/events/util/dial"
)

// This file chooses the NATS server to connect to, by a race in which the first to respond wins. It also measures the
// link to that server, and detects a backlog on it; see [serverPinger].

// connectNearest is like [nats.Connect], but begins with the server that responds first. timeout is that of [DialNATS].
// There is no race if options select the server or the dialer, or ask for retries of the first connect.
//
// reached is false if an option is invalid, or if no server has responded in the race. Without a race, reached is true
// even if connecting fails.
func connectNearest(ctx context.Context, servers []string, options []nats.Option, timeout time.Duration) (
	_ *nats.Conn, reached bool, err error) {
	o, err := applyOptions(servers, options)
	if err != nil {
		return nil, false, err
	}

	d, ours := o.CustomDialer.(*idleDialer)
	if !ours {
		conn, err := o.Connect()
		return conn, true, err
	}

	d.hosts.Patience = timeout
	d.patience = timeout
	if !o.NoRandomize && o.InProcessServer == nil && !o.RetryOnFailedConnect {
		orderServers(o.Servers)
		first, err := d.race(ctx, o.Servers, max(cmp.Or(timeout, DefaultTimeout), o.Timeout))
		if err != nil {
			return nil, false, err
		}

		if d.withheldTLS != nil && requiresTLS(first.greeting) {
			o.TLSConfig = d.withheldTLS
		}

		// Make nats.go dial the winner first, and hand it the connection that is open already.
		o.Servers[0], o.Servers[first.index] = o.Servers[first.index], o.Servers[0]
		o.NoRandomize = true
		winner := d.watch(first.conn, first.greeting)
		winner.minHandshake = timeout
		d.ready.Store(winner)
		defer func() {
			if unused := d.ready.Swap(nil); unused != nil {
				_ = unused.Close()
			}
		}()
	}

	conn, err := d.connect(ctx)
	return conn, true, err
}

// applyOptions returns the settings with which [nats.Connect] would connect.
func applyOptions(servers []string, options []nats.Option) (*nats.Options, error) {
	o := nats.GetDefaultOptions()
	for _, server := range servers {
		o.Servers = append(o.Servers, strings.TrimSuffix(strings.TrimSpace(server), "/"))
	}

	for _, apply := range options {
		if apply == nil {
			continue
		}
		if err := apply(&o); err != nil {
			return nil, err
		}
	}
	return &o, nil
}

// orderServers shuffles servers, so that clients spread over those that are equally near, and moves the ones on this
// machine to the front.
func orderServers(servers []string) {
	rand.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
	own, _ := net.InterfaceAddrs() // Android does not allow it; the race then decides alone
	rank := func(server string) int {
		addr, _ := serverAddress(server)
		host, _, _ := net.SplitHostPort(addr)
		if IsLoopback(host) || slices.ContainsFunc(own, func(a net.Addr) bool {
			network, ok := a.(*net.IPNet)
			return ok && network.IP.Equal(net.ParseIP(host))
		}) {
			return 0
		}
		return 1
	}
	slices.SortStableFunc(servers, func(a, b string) int { return rank(a) - rank(b) })
}

// serverAddress returns the host and port of a server's URL, and whether the server speaks first. Over WebSocket it
// does not.
func serverAddress(server string) (addr string, greets bool) {
	u, err := parseServer(server)
	if err != nil {
		return "", false
	}
	webPort := map[string]string{"ws": "80", "wss": "443"}[u.Scheme]
	return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), webPort, "4222")), webPort == ""
}

// headStart is how long a server has to respond before the next one is dialed too. A near server usually wins alone.
const headStart = 10 * time.Millisecond

// dialed is the result of dialing one server.
type dialed struct {
	index     int
	conn      net.Conn
	greeting  []byte // what was read from conn
	roundTrip time.Duration
	err       error
}

// race dials servers in order, without waiting for slow ones, and returns the first that responds.
func (d *idleDialer) race(ctx context.Context, servers []string, timeout time.Duration) (_ dialed, failure error) {
	try := func(ctx context.Context, i int) (dialed, error) {
		r := d.reach(ctx, i, servers[i], timeout)
		return r, r.err
	}
	for r, err := range dial.Staggered(ctx, len(servers), headStart, try, func(r dialed) { _ = r.conn.Close() }) {
		switch {
		case err == nil:
			d.observe(r.roundTrip)
			return r, nil
		case strings.Contains(err.Error(), "connection refused"):
			failure = nats.ErrNoServers // as nats.go reports it
		default:
			failure = cmp.Or(failure, err)
		}
	}
	return dialed{}, failure
}

// reach dials a server and waits for its greeting. An accepted connection alone proves little: a frozen server accepts
// connections too, and so does the near end of a tunnel. reach does not wait if the client must speak first, as with
// WebSocket or a TLS handshake before the greeting.
func (d *idleDialer) reach(ctx context.Context, index int, server string, timeout time.Duration) dialed {
	r := dialed{index: index}
	addr, greets := serverAddress(server)
	r.conn, r.roundTrip, r.err = d.hosts.Dial(ctx, addr, timeout)
	if r.err != nil || !greets || d.options.TLSHandshakeFirst {
		return r
	}

	// Let the wait for the greeting grow with the round trip of the dial, so that a distant server has enough time.
	var path link.Estimate
	connected := time.Now()
	path.Observe(connected.Add(-r.roundTrip), connected)
	_ = r.conn.SetReadDeadline(connected.Add(path.Timeout(d.options.Timeout)))
	defer context.AfterFunc(ctx, func() { _ = r.conn.Close() })()

	r.greeting, r.err = d.readGreeting(r.conn)
	if r.err != nil {
		_ = r.conn.Close()
	}
	// The greeting took a second round trip, so use the mean of both.
	r.roundTrip = (r.roundTrip + time.Since(connected)) / 2
	return r
}

// serverLink is the state of the path to the NATS server, across reconnects.
type serverLink struct {
	patience   time.Duration // the timeout that the caller of [DialNATS] has set, if any
	estimate   link.Estimate
	created    time.Time
	lastActive atomic.Int64 // when bytes last moved, in nanoseconds since created; known only with [Pings]
	onLate     func()       // see [OnLate]; may be nil
}

// OnLate returns an option for [DialNATS] that has f called when a request is late. f must not block.
func OnLate(f func()) nats.Option {
	return func(o *nats.Options) error {
		if d, ours := o.CustomDialer.(*idleDialer); ours {
			d.onLate = f
		}
		return nil
	}
}

// serverLinkOf returns the state that the dialer of conn keeps, or else a new one.
func serverLinkOf(conn *nats.Conn) *serverLink {
	if d, ours := conn.Opts.CustomDialer.(*idleDialer); ours {
		return &d.serverLink
	}
	return &serverLink{}
}

// observe records a round trip that has just ended.
func (s *serverLink) observe(roundTrip time.Duration) {
	now := time.Now()
	s.estimate.Observe(now.Add(-roundTrip), now)
}

// activeAt returns when bytes last moved.
func (s *serverLink) activeAt() time.Time { return s.created.Add(time.Duration(s.lastActive.Load())) }

// serverPinger finds out whether the connection to the NATS server has a backlog. A ping queues behind everything that
// was sent before it, in both directions, so nothing older is in flight once it is answered.
type serverPinger struct {
	*serverLink
	conn       *nats.Conn
	ctx        context.Context // canceled by close
	cancel     context.CancelFunc
	background sync.WaitGroup
	recheck    chan struct{} // wakes the [failover]

	mu        sync.Mutex    // guards the fields below
	answered  chan struct{} // closed when the current ping ends; nil if there is none
	sent      time.Time     // of the current ping
	congested time.Time     // when the last slow ping was answered
}

func newServerPinger(conn *nats.Conn) *serverPinger {
	p := &serverPinger{serverLink: serverLinkOf(conn), conn: conn, recheck: make(chan struct{}, 1)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// ping sends a ping unless one is in flight, and returns a channel that is closed when it is answered or has failed.
// The channel is nil after close.
func (p *serverPinger) ping() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.answered != nil || p.ctx.Err() != nil {
		return p.answered
	}

	p.answered = make(chan struct{})
	p.sent = time.Now()
	chans.Signal(p.recheck)
	if p.onLate != nil {
		p.onLate()
	}

	p.background.Go(func() {
		ctx, cancel := context.WithTimeout(p.ctx, link.MaxWait)
		defer cancel()
		ok := p.conn.IsConnected() && p.conn.FlushWithContext(ctx) == nil

		p.mu.Lock()
		defer p.mu.Unlock()
		// A late ping has measured the backlog, and not the link.
		if ok && p.isLate() {
			p.congested = time.Now()
		} else if ok {
			p.observe(time.Since(p.sent))
		}
		close(p.answered)
		p.answered = nil
	})
	return p.answered
}

// isPinging reports whether a ping is in flight.
func (p *serverPinger) isPinging() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.answered != nil
}

// isLate reports whether the current ping has taken so long that it must be waiting behind other data. The limit is a
// fraction of a request's timeout, so that a backlog shows before requests time out. p.mu must be held.
func (p *serverPinger) isLate() bool {
	return time.Since(p.sent) > p.estimate.Timeout(DefaultTimeout)/8
}

// congestedAt returns the last time at which bytes moved while a ping was late.
func (p *serverPinger) congestedAt() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	active := p.activeAt()
	if p.answered != nil && p.isLate() && active.After(p.sent) {
		return active
	}
	return p.congested
}

func (p *serverPinger) close() {
	// With the lock held, ping cannot add a goroutine after the wait has begun.
	p.mu.Lock()
	p.cancel()
	p.mu.Unlock()
	p.background.Wait()
}
