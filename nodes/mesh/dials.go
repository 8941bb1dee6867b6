package mesh

import (
	"crypto/tls"
	"fmt"
	"sync"
	"time"

	"dht/events"
	"dht/nodes/access"
)

// dialTracker keeps two NATS servers from opening routes, their connections to each other, at the same time.
//
// Of two such connections, each server keeps the one that it sees first and closes the other. With high latency they
// choose differently, so both are closed, and this repeats every second until the timing happens to differ. To break
// the tie, the node whose name sorts first rejects the other's connection while it is dialing. This needs TLS, whose
// callbacks are the only sign that a server is dialing; without it, [routeSupervisor.redial] breaks the tie.
type dialTracker struct {
	self string

	mu   sync.Mutex           // guards what follows
	last map[string]time.Time // when each node was dialed
}

// dialWindow is how long a server may take to establish a route after the TLS handshake.
const dialWindow = 3 * time.Second

// BreakTies adds hooks to the TLS configuration of the routes of the node self. They record outbound connections, and
// reject inbound ones that conflict. It returns c.
func BreakTies(self string, c *tls.Config) *tls.Config {
	d := &dialTracker{self: self, last: map[string]time.Time{}}
	return d.install(c)
}

func (d *dialTracker) install(c *tls.Config) *tls.Config {
	accepting := c.Clone()
	accepting.VerifyConnection = d.accept
	c.VerifyConnection = d.recordDial
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return accepting, nil }
	return c
}

// recordDial notes that the server is dialing the node that has presented its certificate.
func (d *dialTracker) recordDial(to tls.ConnectionState) error {
	if node := access.ByCertificate(to); node != nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.last[node.Name] = time.Now()
	}
	return nil
}

// accept rejects a connection from a node whose name sorts later, if the server has just dialed that node.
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
