package host

import (
	"context"
	"crypto/x509"
	"log/slog"
	"time"

	"dht/events"
	"dht/events/util/chans"
	"dht/events/util/sleep"
	"dht/nodes/replica"
)

// After a sleep or a change of network, a connection may look open and carry nothing. Its address is gone, or the other
// end has closed it, or is retransmitting with pauses of up to two minutes. Timers stand still during a sleep, so the
// next heartbeat may be far off too.

const (
	// wakeCheckInterval is in seconds. A check in every second would add two fifths to the wake-ups of an idle leaf.
	wakeCheckInterval events.BeatInterval = 2
	// wakeReplyTimeout is how long a peer on a fast link has to answer after a wake. A needless reconnect costs little
	// then, because the requests in flight have timed out during the sleep.
	wakeReplyTimeout = 250 * time.Millisecond
	// wakeReplyTrips is by how many round trips that grows on a slow link.
	wakeReplyTrips = 4
)

// busProber sends the messages by which a node tests the bus.
type busProber interface {
	Probe(peer string)
	SendHeartbeat()
}

// wakeSupervisor tests the connections of a node when its machine has slept or has a new address.
type wakeSupervisor struct {
	node *replica.Node
	log  *slog.Logger
	bus  busProber

	woke      func() bool
	joined    func() []string // the NATS servers that are connected
	notify    func()          // is called at each wake
	reconnect func() error    // replaces all connections
}

// newWakeSupervisor returns the supervisor of a node with an embedded NATS server. rejoin replaces the connections of
// that server.
func (n *Node) newWakeSupervisor(rejoin func() error) *wakeSupervisor {
	return &wakeSupervisor{
		node:   n.node,
		log:    n.log,
		bus:    n.bus,
		woke:   n.newWakeDetector().woke,
		joined: n.broker.Joined,
		notify: func() { chans.Signal(n.woke) },
		reconnect: func() error {
			if n.pool != nil {
				n.pool.Disconnect(func(*x509.Certificate) bool { return true })
			}
			return rejoin()
		},
	}
}

// run checks for a wake until ctx is done.
func (s *wakeSupervisor) run(ctx context.Context) {
	for sleep.For(ctx, wakeCheckInterval.UntilBeat(s.node.Clock.Now())) == nil {
		if !s.woke() {
			continue
		}

		s.notify()
		if s.node.Map().Len() == 1 || s.anyPeerAnswers(ctx) || ctx.Err() != nil {
			continue
		}
		s.log.Info("reconnecting after a sleep or a change of network")
		if err := s.reconnect(); err != nil {
			s.log.Debug("cannot reconnect", "err", err) // the checks at each heartbeat continue
		}
	}
}

// anyPeerAnswers reports whether a node answers on the bus. If one does, the others may just be off.
func (s *wakeSupervisor) anyPeerAnswers(ctx context.Context) bool {
	peers := peersOf(s.joined())
	if len(peers) == 0 {
		return false
	}

	table := s.node.Members()
	asked := s.node.Clock.Now()
	timeout := wakeReplyTimeout
	for peer := range peers {
		s.bus.Probe(peer)
		timeout = max(timeout, wakeReplyTimeout+wakeReplyTrips*table.Link(peer).Distance())
	}
	s.bus.SendHeartbeat() // the others may count this node as down

	_ = sleep.For(ctx, timeout)
	return !isBusSilent(s.node, asked)
}

// redialAll replaces the routes of a listening node. It leaves those of a large cluster to the server; see maxRedials.
func (n *Node) redialAll() error {
	var routes []string
	for _, peer := range n.peerNames() {
		if route := n.book.route(peer); route != "" {
			routes = append(routes, route)
		}
	}
	if len(routes) == 0 || len(routes) > maxRedials {
		return nil
	}
	return n.broker.Redial(routes...)
}
