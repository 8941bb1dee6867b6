package broker

import (
	"net/url"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// TolerateUnansweredPings raises the ping limit to almost an hour, so that a route is closed only if it is suspect.
func (b *Broker) TolerateUnansweredPings() error {
	return b.change(func(o *server.Options) { o.Cluster.MaxPingsOut = 1000 })
}

// TolerateBlockedWrites raises the write deadline of new clients to an hour.
func (b *Broker) TolerateBlockedWrites() error {
	return b.change(func(o *server.Options) { o.WriteDeadline = time.Hour })
}

// LiveRoutes returns the slice of routes that the running server reads, not a copy.
func (b *Broker) LiveRoutes() []*url.URL {
	b.settings.mu.Lock()
	defer b.settings.mu.Unlock()
	return b.settings.opts.Routes
}

// SetSlowHub gives a leaf another hub, and an hour for the handshake with it. It pauses the dialing.
func (b *Broker) SetSlowHub(addr string) error {
	b.dialPaused.Store(true)
	return b.changeHubs(func(hub *server.RemoteLeafOpts) {
		hub.URLs = Options{Hubs: []string{addr}, Nodes: hub.TLSConfig}.hubs()
		hub.FirstInfoTimeout = time.Hour
		hub.Disabled = true
	})
}
