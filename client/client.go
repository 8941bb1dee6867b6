// Package client is the Go library: it puts, gets, deletes and lists keys over
// the bus, and reports what happened to each request.
//
// A client has one node bring a request to its end, see direct.go: its answer is the outcome. Or it asks every
// node, see broadcast.go, and lets package quorum say what their answers amount to. It takes the cluster map from the
// nodes, starts no node and knows no command line.
package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/sync/singleflight"

	"dht/events"
	"dht/events/presence"
	"dht/nodes/placement"
)

// DefaultTimeout is how long a request may take.
const DefaultTimeout = 2 * time.Second

// Options say how to reach the nodes. The zero value of each field has a
// meaning.
type Options struct {
	Servers  []string      // NATS servers; empty: [nats.DefaultURL]
	Conn     *nats.Conn    // used instead of Servers; the caller closes it
	NATS     []nats.Option // other credentials and the like, for Servers
	TLS      *tls.Config   // for Servers, or the node that is reached over TCP; nil: in plain
	User     string        // to whom they give access; empty: nobody is asked for
	Password string
	Prefix   string            // first token of every subject; empty: "dht"
	Cluster  string            // the name of the only cluster to talk to; empty: whichever answers
	Met      func(name string) // called with the cluster's name before the first request to it; may be nil
	Timeout  time.Duration     // of each request; 0: [DefaultTimeout]
	Level    events.Level      // of each request that says no other, see [Level]; empty: [events.LevelQuorum]
	Now      func() time.Time  // nil: [time.Now]

	// Unshared gives every request over the bus a message of its own. Otherwise callers that ask one node at the same
	// time share messages, which is many times as fast for them; a lone caller sees no difference.
	Unshared bool
	Route    Route // whom requests are sent to
	// NoBeats leaves out to hear nodes say that they are up, which would keep a phone awake as long as the client is open.
	// It waits for nodes that are down, then.
	NoBeats bool
}

// Client talks to the nodes of one cluster. Safe for concurrent use.
type Client struct {
	transport    Transport
	clock        *events.Clock
	presence     *presence.Nodes // of the nodes, see up
	timeout      time.Duration
	level        events.Level
	cluster      string // the only one to talk to; empty: whichever answers
	onCluster    func(name string)
	unshared     bool
	route        Route
	noHeartbeats bool
	router       *router // nil: every request is a broadcast

	ctx         context.Context // ends with Close
	cancel      context.CancelFunc
	background  sync.WaitGroup     // for shared messages
	mapFetch    singleflight.Group // for the map
	pendingPool sync.Pool          // of *pending

	mu          sync.Mutex // guards what follows
	m           *placement.Map
	stale       bool             // some node holds another map: hear all before one is believed
	expiryClock *events.Calendar // the nodes', as they told it with the map; nil: they have not
}

// Connect reaches a NATS server, or returns [events.ErrUnreachable]. Whether
// any node is there shows at the first request.
func Connect(o Options) (*Client, error) {
	conn, err := o.Conn, error(nil)
	if conn == nil {
		if conn, err = Dial(o); err != nil {
			return nil, err
		}
	}
	t, err := newBusTransport(conn, o.Conn == nil, events.NewSubjects(o.Prefix))
	if err != nil {
		if o.Conn == nil {
			conn.Close()
		}
		return nil, err
	}
	c := New(t, o)
	if o.Conn == nil && o.Route == RouteAuto {
		host, _, _ := net.SplitHostPort(conn.ConnectedAddr())
		c.router.enableTCP(nodeDialer{tls: o.TLS, user: o.User, password: o.Password, remoteServer: !isLoopback(host)})
	}
	return c, nil
}

// New makes a client over any transport, which it closes. Of the options,
// Timeout, Level, Now, Cluster, Met, Unshared, Route and NoBeats count.
func New(t Transport, o Options) *Client {
	c := &Client{transport: t, timeout: o.Timeout, level: o.Level, clock: events.NewClock(time.Now),
		presence: presence.New(time.Now(), livenessTTL(t)), cluster: o.Cluster, onCluster: o.Met}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.pendingPool.New = c.makePending
	c.route, c.noHeartbeats, c.unshared = o.Route, o.NoBeats, o.Unshared
	if o.Route != RouteBroadcast {
		c.router = newRouter(c)
	}
	if o.Met != nil {
		var once sync.Once
		c.onCluster = func(name string) { once.Do(func() { o.Met(name) }) }
	}
	if c.timeout <= 0 {
		c.timeout = DefaultTimeout
	}
	if o.Now != nil {
		c.clock = events.NewClock(o.Now)
	}
	return c
}

// spawn runs f on a goroutine that [Client.Close] waits for, unless the client is closed.
func (c *Client) spawn(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() == nil {
		c.background.Go(f)
	}
}

// Close ends what is under way. It is idempotent.
func (c *Client) Close() error {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	defer c.background.Wait()
	return c.transport.Close()
}

// Share returns a client over c's connection, with options of its own: Timeout, Level,
// Unshared and Route count. Closing it leaves c open.
func (c *Client) Share(o Options) *Client {
	shared := New(sharedTransport{c.transport}, Options{Timeout: o.Timeout, Level: o.Level, Cluster: c.cluster, Met: c.onCluster,
		Unshared: o.Unshared, Route: o.Route, NoBeats: c.noHeartbeats})
	shared.clock, shared.presence = c.clock, c.presence
	if shared.router != nil && c.router != nil { // with its connections
		shared.router = c.router
	}
	return shared
}

// sharedTransport is a transport that somebody else closes.
type sharedTransport struct{ Transport }

func (sharedTransport) Close() error { return nil }

// Option changes one request.
type Option func(*options)

type options struct {
	expires      int64
	ttl          time.Duration
	allAnswers   bool
	clock        *events.Clock // by which it is stamped; nil: the client's
	partial      bool          // some owner may have done it
	ownersProbed bool          // its owners are there, though they were held for down: they have all the time
	deadline     time.Time     // when it is given up

	level     events.Level
	condition events.Condition
	before    events.Version
}

// TTL lets a put's value expire d after it is stored, whatever this machine's clock says.
func TTL(d time.Duration) Option { return func(o *options) { o.ttl = d } }

// ExpireAt lets a put's value expire at t, unix milliseconds; 0 is never.
func ExpireAt(t int64) Option { return func(o *options) { o.expires = t } }

// AllAnswers waits until every node that is up has answered, rather than until the
// answer is decided; from then on a quarter of the timeout at most.
// Whoever's answer is lost is silent then, too.
func AllAnswers() Option { return func(o *options) { o.allAnswers = true } }

// optionsOf is what a caller wants, else what the client was made with.
func (c *Client) optionsOf(opts []Option) options {
	if len(opts) == 0 {
		return options{level: c.level}
	}
	o := options{level: c.level} // options are called with its address, and so it needs memory of its own
	for _, opt := range opts {
		opt(&o)
	}
	return o
}

// deadline is when a request is given up that begins now.
func (c *Client) deadline(ctx context.Context) time.Time {
	until := time.Now().Add(c.timeout)
	if caller, ok := ctx.Deadline(); ok && caller.Before(until) {
		return caller
	}
	return until
}

// withDeadline is ctx until then at the latest. A deadline of the caller's own ends it by itself: then its error says so.
func withDeadline(ctx context.Context, until time.Time) (context.Context, context.CancelFunc) {
	return context.WithDeadline(ctx, until.Add(time.Nanosecond))
}

// fillRequest fills in what the library alone may say.
func (c *Client) fillRequest(m *placement.Map, op events.Op, r *events.Request, o *options, now time.Time) {
	r.Map, r.Level = m.ID(), o.level
	r.Left = max(1, o.deadline.Sub(now).Milliseconds())
	if op != events.OpPut && op != events.OpUpdate { // nothing else expires
		return
	}
	r.Expires = o.expires
	if o.ttl > 0 {
		r.Expires, r.TTL = cmp.Or(o.clock, c.clock).Now().Add(o.ttl).UnixMilli(), max(1, o.ttl.Milliseconds())
	}
}

// Route says whom requests are sent to.
type Route string

// Routes. A broadcast is heard, and can be watched, by everybody.
const (
	RouteAuto      Route = ""          // one node that brings the request to its end, over TCP where it can be reached
	RouteBroadcast Route = "broadcast" // every node, each of which applies the rules
	RouteAddressed Route = "addressed" // one node that brings the request to its end, over the bus
)

// RouteIn is whom the client sends requests to in a cluster with map m, mostly.
func (c *Client) RouteIn(*placement.Map) Route {
	if c.router == nil {
		return RouteBroadcast
	}
	return RouteAddressed
}

// contextErr is why ctx is over, nil as long as it is not: what its Err says, and its
// cause where that is another.
func contextErr(ctx context.Context) error {
	err := ctx.Err()
	if cause := context.Cause(ctx); err != nil && cause != err {
		return causeError{err, cause}
	}
	return err
}

// causeError is a context's end, in the words of its cause: who ended it says more
// than that it is over.
type causeError struct{ err, cause error }

func (e causeError) Error() string   { return e.cause.Error() }
func (e causeError) Unwrap() []error { return []error{e.err, e.cause} }

// withContextErr adds to err, if there is one, that the caller's ctx is over. A caller
// who went away heard nobody: then the others' silence says nothing.
func withContextErr(ctx context.Context, err error) error {
	over := contextErr(ctx)
	switch {
	case err == nil || over == nil:
		return err
	case errors.Is(over, context.Canceled) && (errors.Is(err, events.ErrOwnerOffline) ||
		errors.Is(err, events.ErrUnreachable)):
		return over
	case errors.Is(err, ctx.Err()):
		return err
	}
	return fmt.Errorf("%w: %w", err, over)
}
