package host

import (
	"crypto/tls"
	"fmt"
	"sync"
	"time"

	"dht/configs"
	"dht/events"
	"dht/nodes/access"
)

// dialTracker keep two nodes from joining each other's NATS servers at the same time. Of two connections each server keeps
// the one that it sees first, and closes the other. Over a long way these differ: both are closed, and a second later
// it happens again, until chance ends it. So the node whose name comes first refuses the other's connection while it
// dials itself. Without TLS nobody says that a server dials: there it stays as it is.
type dialTracker struct {
	self string

	mu   sync.Mutex           // guards what follows
	last map[string]time.Time // when each node was dialed
}

// dialWindow is how long a server may take to join another one that has answered.
const dialWindow = 3 * time.Second

// install adds to c, which both ends of such a connection use, that dials notes and refuses them.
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
	if node == nil || node.Name <= d.self { // this node itself, for one
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Since(d.last[node.Name]) < dialWindow {
		return fmt.Errorf("%w: %s is joining %s already", events.ErrBusy, d.self, node.Name)
	}
	return nil
}

// routeAddrs are the addresses at which a node's server joins others. Its own advertised one is among them: another process
// may be this node there. A server that dials itself notices, and stops.
func routeAddrs(c *configs.Config, self configs.Node) (list []string) {
	for _, other := range c.Nodes {
		if route := other.Reached().Route; route != "" && (other.Name != self.Name || self.Advertise != "") {
			list = append(list, route)
		}
	}
	return list
}
