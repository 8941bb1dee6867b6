// Package mesh keeps a node's embedded NATS server connected to those of the other nodes.
//
// A listening node has a route, a connection between two servers, to each other listening node. A leaf has a single
// connection, to a listening node that is called its hub. The servers redial by themselves, but slowly, and only at the
// addresses that they were started with. Each file supervises one thing that they miss:
//
//   - routes.go: routes that are lost or return.
//   - moves.go: peers that have a new address.
//   - leaf.go: a connection to a hub that has died silently.
//   - wake.go: a machine that has slept, or changed its network.
//   - dials.go: two servers that dial each other at once.
//
// Read [Run] first.
package mesh

import (
	"context"
	"crypto/x509"
	"log/slog"
	"net/netip"
	"slices"
	"sync"

	"github.com/google/uuid"

	"dht/broker"
	"dht/events"
	"dht/nodes/bus"
	"dht/nodes/replica"
	"dht/nodes/tcp"
)

// Options configure [Run].
type Options struct {
	Node      *replica.Node
	IsLeaf    bool
	Broker    *broker.Broker
	Bus       *bus.Server
	Pool      *tcp.Pool // nil without a tcp address
	Addresses Addresses
	Logger    *slog.Logger

	// DialedRoutes and DialedHubs are the results of Addresses with which the server was started.
	DialedRoutes map[string][]string
	DialedHubs   []string

	// Send sends a management request to a peer; see [Verbs].
	Send func(ctx context.Context, peer, verb string, body []byte) ([]byte, error)
	// Late signals that a request to another node is late.
	Late <-chan struct{}
	// OnWake is called after a sleep or a change of network.
	OnWake func()
}

// Addresses reports where the other nodes are now.
type Addresses interface {
	Route(node string) string    // the most likely route address, or ""
	Routes() map[string][]string // all route addresses by node, the most likely first
	Hubs() []string              // through which a leaf can connect
	Source() netip.Addr          // from which this machine reaches the others; invalid without a network
}

// Run supervises the server's connections until ctx is done.
func Run(ctx context.Context, o Options) {
	var tasks sync.WaitGroup
	defer tasks.Wait()

	routes := o.newRouteSupervisor()
	tasks.Go(func() { routes.watch(ctx) })

	if o.IsLeaf {
		hub := o.newHubSupervisor()
		tasks.Go(func() { hub.run(ctx) })
		tasks.Go(func() { o.newWakeSupervisor(hub.rejoin).run(ctx) })
		return
	}

	follower := &routeFollower{self: o.Node.Name, broker: o.Broker, dialed: o.DialedRoutes}
	tasks.Go(func() { follower.run(ctx, o.Addresses, o.Node, o.Logger) })
	tasks.Go(func() { routes.redial(ctx) })
	tasks.Go(func() { o.newWakeSupervisor(o.redialAll).run(ctx) })
}

func (o *Options) newRouteSupervisor() *routeSupervisor {
	return &routeSupervisor{
		isLeaf:         o.IsLeaf,
		route:          o.Addresses.Route,
		node:           o.Node,
		log:            o.Logger,
		broker:         o.Broker,
		bus:            o.Bus,
		probeTCP:       o.probeTCP,
		answersOverTCP: func(peer string) bool { return AnswersOverTCP(o.Node, peer) },
		connected:      o.isConnected,
	}
}

func (o *Options) newHubSupervisor() *hubSupervisor {
	dns := newDNSFallback()
	return &hubSupervisor{
		name:      o.Node.Name,
		node:      o.Node,
		log:       o.Logger,
		broker:    o.Broker,
		bus:       o.Bus,
		peerNames: o.Node.PeerNames,
		probeTCP:  o.probeTCP,
		send:      o.Send,
		late:      o.Late,
		dialed:    o.DialedHubs,
		hubs: func() []string {
			// While DNS is slow or fails, put the last known IP addresses of the hubs' host names first.
			addrs := o.Addresses.Hubs()
			return append(dns.staleAddrs(addrs, len(o.Broker.Joined()) > 0), addrs...)
		},
	}
}

// newWakeSupervisor returns a supervisor that calls rejoin to replace the server's connections.
func (o *Options) newWakeSupervisor(rejoin func() error) *wakeSupervisor {
	return &wakeSupervisor{
		node:   o.Node,
		log:    o.Logger,
		bus:    o.Bus,
		woke:   newWakeDetector(o.Addresses.Source).woke,
		joined: o.Broker.Joined,
		notify: o.OnWake,
		reconnect: func() error {
			if o.Pool != nil {
				o.Pool.Disconnect(func(*x509.Certificate) bool { return true })
			}
			return rejoin()
		},
	}
}

// redialAll replaces the routes of a listening node. It leaves those of a large cluster to the server; see maxRedials.
func (o *Options) redialAll() error {
	var routes []string
	for _, peer := range o.Node.PeerNames() {
		if route := o.Addresses.Route(peer); route != "" {
			routes = append(routes, route)
		}
	}
	if len(routes) == 0 || len(routes) > maxRedials {
		return nil
	}
	return o.Broker.Redial(routes...)
}

// probeTCP sends a heartbeat over TCP, and reports whether that was possible.
func (o *Options) probeTCP(peer string) bool { return o.Pool != nil && o.Pool.Beat(peer) }

// isConnected reports whether a peer is on the bus, through any server, or connected over TCP.
func (o *Options) isConnected(peer string) bool {
	overTCP := events.Link{To: peer, Path: events.PathTCP, State: events.LinkUp}
	return IsSubscribed(o.Broker, o.Bus.Subjects, peer) || o.Pool != nil && slices.Contains(o.Pool.Links(), overTCP)
}

// IsSubscribed reports whether a request to peer would reach it through b.
func IsSubscribed(b *broker.Broker, s events.Subjects, peer string) bool {
	return b.Interest(s.Node(peer, events.OpApply))
}

// AnswersOverTCP reports whether a peer has sent something over TCP within the last three heartbeats, plus an allowance
// for a slow link. The pool of TCP connections exchanges heartbeats with any node that has stopped responding on the
// bus. So the result shows whether such a node is still running.
func AnswersOverTCP(node *replica.Node, peer string) bool {
	if node.Map().Index(peer) < 0 || peer == node.Name {
		return false
	}

	since := node.Clock.Now().Add(-3*events.BeatEvery - node.Members().Link(peer).HedgeDelay())
	return !slices.Contains(node.Members().Silent(events.PathTCP, since), peer)
}

// ServerName returns a unique name for a node's embedded NATS server. If two processes have the same node name, both
// must be able to join the bus. Only then can they find each other, so that one of them is rejected.
func ServerName(node string) string { return node + "-" + uuid.NewString() }

// NodeOf is the inverse of [ServerName].
func NodeOf(server string) string {
	return server[:max(0, len(server)-len(uuid.Nil.String())-1)]
}

// PeersOf returns the set of nodes that run the named NATS servers.
func PeersOf(servers []string) map[string]bool {
	peers := map[string]bool{}
	for _, server := range servers {
		peers[NodeOf(server)] = true
	}
	return peers
}
