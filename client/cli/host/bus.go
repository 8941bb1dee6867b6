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
	// connectTimeout allows for the four round trips of a handshake with TLS at 400 ms, and for a lost packet.
	connectTimeout = 5 * time.Second
)

// connectErrors deduplicates the log messages about rejected NATS connections.
type connectErrors struct {
	conn atomic.Pointer[nats.Conn] // nil until the first attempt has returned

	mu     sync.Mutex // guards logged: reconnect attempts can overlap
	logged string
}

// unlogged returns the connection's last error, unless it has already returned that error during this outage. Nothing
// else reports a wrong password or an untrusted certificate.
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

// reconnectDelay returns the pause after the nth pass over all servers: capped exponential backoff with jitter.
func reconnectDelay(n int) time.Duration {
	pause := min(minReconnectDelay<<min(n-1, 10), maxReconnectDelay)
	return pause - rand.N(pause/4)
}

// connect connects to the bus, through an embedded NATS server or external ones.
func (n *Node) connect(ctx context.Context) (err error) {
	var last connectErrors
	opts := n.natsOptions(&last)
	if len(n.config.NATS) == 0 {
		if err := n.openBroker(ctx); err != nil {
			return err
		}
		opts = append(opts, n.broker.InProcess(), nats.ReconnectErrHandler(func(_ *nats.Conn, err error) {
			n.log.Warn("the embedded NATS server rejected this node's login", "err", err)
		}))
	} else {
		opts = append(opts, n.o.NATS...)
	}
	if n.config.InStream(n.self) { // the journal depends on the server, so fail over quickly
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

// natsOptions returns the options that keep the node connected to the bus.
func (n *Node) natsOptions(last *connectErrors) []nats.Option {
	var lost atomic.Pointer[time.Time] // when the connection was lost; nil while connected
	return []nats.Option{
		nats.Name("dht node " + n.self.Name),
		nats.RetryOnFailedConnect(true), // start order does not matter: the servers may come later
		nats.ReconnectBufSize(-1),       // a late reply is worse than none
		nats.MaxReconnects(-1),
		nats.Timeout(connectTimeout),
		nats.IgnoreAuthErrorAbort(), // a password may be fixed while the node runs
		nats.CustomReconnectDelay(func(tries int) time.Duration {
			if err := last.unlogged(tries); err != nil {
				n.log.Warn("a NATS server rejected this node's login: check NATS_USER, NATS_PASSWORD, NATS_CREDS and NATS_CA",
					"err", err)
			}
			return reconnectDelay(tries)
		}),
		client.Pings(5*time.Second, 2),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			n.log.Warn("NATS error", "err", err)
		}),
		nats.DisconnectErrHandler(func(_ *nats.Conn, err error) {
			if now := time.Now(); err != nil && lost.CompareAndSwap(nil, &now) { // err is nil on Close
				n.log.Warn("disconnected from NATS", "err", err)
			}
		}),
		nats.ReconnectHandler(func(conn *nats.Conn) {
			if since := lost.Swap(nil); since != nil {
				after := time.Since(*since).Round(time.Millisecond)
				n.log.Info("reconnected to NATS", "server", client.Addresses(conn.ConnectedUrl()), "after", after)
			}
		}),
	}
}

// waitForServer blocks until the node is connected to the bus.
func (n *Node) waitForServer(ctx context.Context, servers string) error {
	connected := n.conn.StatusChanged(nats.CONNECTED) // subscribe before checking, so that no change is missed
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

// watchRoutes reacts when the route to a peer's NATS server is lost or restored. A peer that returns may have a
// different map.
func (n *Node) watchRoutes(ctx context.Context) {
	if n.broker == nil {
		return
	}
	// The server signals shortly before its routes change, so check twice afterwards.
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
}

func peersOf(servers []string) map[string]bool {
	peers := map[string]bool{}
	for _, server := range servers {
		peers[nodeOf(server)] = true
	}
	return peers
}

// logRoutes logs the routes that were lost or added, and probes the peers.
func (n *Node) logRoutes(before, now map[string]bool) {
	for peer := range before {
		if !now[peer] {
			n.log.Warn("the route to a peer is lost", "peer", peer)
			if n.pool == nil || !n.pool.Beat(peer) { // TCP shows at once whether the peer is alive
				// Not Gone: a gone node still gets requests, because TCP refuses them at once. On the bus they would
				// time out.
				now := n.node.Clock.Now()
				n.node.Members().Unanswered(peer, now, now)
			}
		}
	}
	for peer := range now {
		if !before[peer] {
			n.log.Info("the route to a peer is up", "peer", peer)
			if !n.self.Leaf {
				n.bus.Probe(peer)
				continue
			}
			n.bus.SendHeartbeat() // the next regular heartbeat may be far off
			n.bus.ProbeAll()      // the hub leads to all nodes
		}
	}
}
