package mesh

import (
	"context"
	"log/slog"
	"time"

	"dht/events"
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
	peers := PeersOf(s.joined())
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
