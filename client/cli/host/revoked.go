package host

import (
	"context"
	"fmt"

	"dht/configs/certs/renewal"
	"dht/events"
)

// checkRevoked returns an error if the node's key was revoked, and otherwise arranges for the node to fail when that
// happens. It must run before the node listens: clients cannot tell a replaced machine from its successor.
func (n *Node) checkRevoked(ctx context.Context) error {
	if n.certs == nil {
		return nil
	}

	// Peers reject the handshake of a revoked key without a reason, so the node has to query them.
	standing := &renewal.Standing{Name: n.self.Name, Files: n.certs, Peers: n.book.ListeningPeers, Logger: n.log}
	inContact := func(peer string) bool {
		if n.self.Leaf && n.broker != nil { // a leaf receives heartbeats too rarely to judge by them
			return n.meeting.isOnBus(peer)
		}
		return n.node.Members().Up(peer, n.node.Clock.Now())
	}

	n.verbs.handle(renewal.VerbRetire, func([]byte) ([]byte, error) {
		if n.node.Map().Index(n.self.Name) >= 0 || !n.node.HasHandedOver() {
			return nil, fmt.Errorf("%w: %s has not left the cluster", events.ErrRefused, n.self.Name)
		}
		n.life.fail(standing.Revoke())
		return nil, nil
	})

	n.life.addWatchers(func(ctx context.Context) {
		if err := standing.Watch(ctx, inContact, n.node.UntilHeartbeat); err != nil {
			n.life.fail(err)
		}
	})

	return standing.Check(ctx)
}
