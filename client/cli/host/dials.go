package host

import (
	"context"
	"crypto/tls"
	"fmt"
	"math/bits"
	"sync"
	"time"

	"dht/configs"
	"dht/events"
	"dht/nodes/access"
)

// dialTracker keeps two NATS servers from opening routes to each other at the same time.
//
// Of two such connections, each server keeps the one that it sees first and closes the other. With high latency they
// choose differently, so both are closed, and this repeats every second until the timing happens to differ. To break
// the tie, the node whose name sorts first rejects the other's connection while it is dialing. This needs TLS, whose
// callbacks are the only sign that a server is dialing; without it, [Node.redialRoutes] breaks the cycle.
type dialTracker struct {
	self string

	mu   sync.Mutex           // guards what follows
	last map[string]time.Time // when each node was dialed
}

// dialWindow is how long a server may take to establish a route after the TLS handshake.
const dialWindow = 3 * time.Second

// install adds hooks to c that record outbound connections and reject conflicting inbound ones. It returns c.
func (d *dialTracker) install(c *tls.Config) *tls.Config {
	accepting := c.Clone()
	accepting.VerifyConnection = d.accept
	c.VerifyConnection = d.recordDial
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return accepting, nil }
	return c
}

func (d *dialTracker) recordDial(to tls.ConnectionState) error {
	if node := access.ByCertificate(to); node != nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.last[node.Name] = time.Now()
	}
	return nil
}

func (d *dialTracker) accept(from tls.ConnectionState) error {
	node := access.ByCertificate(from)
	if node == nil || node.Name <= d.self { // includes connections from this node itself
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Since(d.last[node.Name]) < dialWindow {
		return fmt.Errorf("%w: %s is joining %s already", events.ErrBusy, d.self, node.Name)
	}
	return nil
}

// maxRedials is how many routes may be missing for a node to redial them. More suggest an overloaded machine, on which
// the attempts that are under way should be left to finish.
const maxRedials = 8

// redialRoutes dials the NATS servers of peers that answer over TCP, but have no route. Their servers may be waiting
// half a minute between attempts after a partition, or keep dialing each other at the same time. Only the node whose
// name sorts first does so. Its attempt replaces the server's next one, which puts the two out of step.
func (n *Node) redialRoutes(ctx context.Context) {
	if n.broker == nil || n.self.Leaf {
		return
	}
	missing := map[string]int{} // for how many heartbeats each route has been missing
	for sleep(ctx, n.node.UntilHeartbeat()) == nil {
		var due []string
		var joined map[string]bool
		before := missing
		missing = map[string]int{}
		for _, name := range n.node.Members().WithoutHeartbeat(n.node.Clock.Now().Add(-2 * events.BeatEvery)) {
			other, _ := n.dialable.Node(name)
			if name < n.self.Name || other.Route == "" || !n.answersOverTCP(name) {
				continue
			}
			if joined == nil {
				joined = peersOf(n.broker.Joined())
			}
			if joined[name] {
				continue
			}
			if missing[name] = before[name] + 1; isRedialDue(missing[name]) {
				due = append(due, other.Reached().Route)
			}
		}
		if len(due) == 0 || len(missing) > maxRedials {
			continue
		}
		if err := n.broker.Redial(due...); err != nil {
			n.log.Debug("cannot redial routes", "err", err) // the server's own attempts continue
		}
	}
}

// isRedialDue reports whether to redial a route that has been missing for so many heartbeats: 2, 8, 32 and so on.
func isRedialDue(heartbeats int) bool {
	return bits.OnesCount(uint(heartbeats)) == 1 && bits.TrailingZeros(uint(heartbeats))%2 == 1
}

// routeAddrs returns the addresses that a node's NATS server dials. They include its own advertised address, to detect
// another process that runs as this node. A server that dials itself notices and stops trying.
func routeAddrs(c *configs.Config, self configs.Node) (list []string) {
	for _, other := range c.Nodes {
		if route := other.Reached().Route; route != "" && (other.Name != self.Name || self.Advertise != "") {
			list = append(list, route)
		}
	}
	return list
}
