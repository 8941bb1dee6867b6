package host

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
)

const (
	minReconnectDelay = 250 * time.Millisecond
	maxReconnectDelay = 5 * time.Second
)

// connectErrors is why a node is not let in, as its log has last said it.
type connectErrors struct {
	conn atomic.Pointer[nats.Conn] // nil until it has tried for the first time

	mu     sync.Mutex // guards what follows: a connection may be lost while somebody makes it anew
	logged string
}

// unlogged is what the log should say after so many tries: nobody else hears of a wrong password, or of a certificate that
// nobody vouches for.
func (l *connectErrors) unlogged(tries int) (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if tries == 1 {
		l.logged = ""
	}
	if conn := l.conn.Load(); conn != nil {
		err = conn.LastError()
	}
	if err == nil || err.Error() == l.logged {
		return nil
	}
	l.logged = err.Error()
	return err
}

// reconnectDelay is the pause after all servers were tried for the nth time: for
// ever, ever more seldom, and not all nodes at once.
func reconnectDelay(n int) time.Duration {
	pause := min(minReconnectDelay<<min(n-1, 10), maxReconnectDelay)
	return pause - rand.N(pause/4)
}

// connect joins the bus: an embedded server of its own, or outside ones.
func (n *Node) connect(ctx context.Context) (err error) {
	var last connectErrors
	opts := n.natsOptions(&last)
	if len(n.config.NATS) == 0 {
		if err := n.openBroker(ctx); err != nil {
			return err
		}
		opts = append(opts, n.broker.InProcess(), nats.ReconnectErrHandler(func(_ *nats.Conn, err error) {
			n.log.Warn("this node's own NATS server does not let it in", "err", err)
		}))
	} else {
		opts = append(opts, n.o.NATS...)
	}
	if n.config.InStream(n.self) { // where it can do nothing without a server, it is to find another one soon
		opts = append(opts, client.Pings(time.Second, 3))
	}
	servers := strings.Join(n.config.NATS, ",")
	if n.conn, err = nats.Connect(servers, opts...); err != nil {
		return fmt.Errorf("connect node %s to the bus: %w", n.self.Name, err)
	}
	last.conn.Store(n.conn)
	n.parts = append(n.parts, part{"bus connection", func() error { n.conn.Close(); return nil }})
	return n.waitForServer(ctx, client.Addresses(servers))
}

// natsOptions says how the node holds on to its bus.
func (n *Node) natsOptions(last *connectErrors) []nats.Option {
	var lost atomic.Pointer[time.Time] // when; nil while it is there
	return []nats.Option{
		nats.Name("dht node " + n.self.Name),
		nats.RetryOnFailedConnect(true), // start order does not matter: the servers may come later
		nats.ReconnectBufSize(-1),       // an answer that comes late is worse than none
		nats.MaxReconnects(-1),
		nats.IgnoreAuthErrorAbort(), // a password may be mended while the node runs
		nats.CustomReconnectDelay(func(tries int) time.Duration {
			if err := last.unlogged(tries); err != nil {
				n.log.Warn("a NATS server does not let this node in: NATS_USER, NATS_PASSWORD, NATS_CREDS and NATS_CA "+
					"say who it is", "err", err)
			}
			return reconnectDelay(tries)
		}),
		client.Pings(5*time.Second, 2),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			n.log.Warn("the bus says", "err", err)
		}),
		nats.DisconnectErrHandler(func(_ *nats.Conn, err error) {
			if now := time.Now(); err != nil && lost.CompareAndSwap(nil, &now) { // not when the node closes it
				n.log.Warn("the bus is lost", "err", err)
			}
		}),
		nats.ReconnectHandler(func(conn *nats.Conn) {
			if since := lost.Swap(nil); since != nil {
				after := time.Since(*since).Round(time.Millisecond)
				n.log.Info("the bus is back", "server", client.Addresses(conn.ConnectedUrl()), "after", after)
			}
		}),
	}
}

// waitForServer returns when the node is connected to its bus.
func (n *Node) waitForServer(ctx context.Context, servers string) error {
	connected := n.conn.StatusChanged(nats.CONNECTED) // before the first look: it may connect in between
	defer n.conn.RemoveStatusListener(connected)
	for !n.conn.IsConnected() {
		n.log.Info("waiting for a NATS server", "servers", servers)
		select {
		case <-connected:
		case <-ctx.Done():
			return fmt.Errorf("connect node %s to the bus at %s: %w", n.self.Name, servers, context.Cause(ctx))
		}
	}
	return nil
}

// watchRoutes logs which peers' servers are lost and back, until ctx ends; stop
// waits for that. A server that is back may hold another map.
func (n *Node) watchRoutes(ctx context.Context) (stop func()) {
	if n.broker == nil {
		return func() {}
	}
	var wait sync.WaitGroup
	wait.Go(func() {
		// The server speaks a moment before it has met another one, or lost it.
		delays := []time.Duration{100 * time.Millisecond, time.Second}
		joined, remaining := peersOf(n.broker.Joined()), 0
		timer := time.NewTimer(time.Hour)
		defer timer.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-n.broker.News():
				remaining = len(delays)
			case <-timer.C:
				now := peersOf(n.broker.Joined())
				n.logRoutes(joined, now)
				joined = now
			}
			if remaining > 0 {
				timer.Reset(delays[len(delays)-remaining])
				remaining--
			}
		}
	})
	return wait.Wait
}

func peersOf(servers []string) map[string]bool {
	peers := map[string]bool{}
	for _, server := range servers {
		peers[nodeOf(server)] = true
	}
	return peers
}

// logRoutes says what has changed.
func (n *Node) logRoutes(before, now map[string]bool) {
	for peer := range before {
		if !now[peer] {
			n.log.Warn("the route to a peer is lost", "peer", peer)
			if n.pool == nil || !n.pool.Beat(peer) { // over TCP it shows at once whether it lives
				// Not Gone: such a node is still asked, as it refuses at once. On the bus nobody refuses.
				now := n.node.Clock.Now()
				n.node.Members().Unanswered(peer, now, now)
			}
		}
	}
	for peer := range now {
		if !before[peer] {
			n.log.Info("the route to a peer is there", "peer", peer)
			n.bus.SendHeartbeat() // whoever beats seldom would not be heard for long
			n.bus.ProbeAll()
		}
	}
}
