package host

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"dht/events"
	"dht/events/util/sleep"
	"dht/nodes/access"
)

// Ready returns nil if clients should send requests to this node, and otherwise the reason. A node that has left the
// cluster is not ready: it still serves, but is about to be stopped. A node that waits to join is ready: it forwards
// requests, and several such nodes can be started in sequence without waiting.
func (n *Node) Ready() error {
	return cmp.Or(n.node.Ready(), n.partsReady(), n.checkMember(), n.checkLogins())
}

// checkLogins returns an error while logins have to wait, because the node is still fetching the current users.
func (n *Node) checkLogins() error {
	if n.users != nil && n.users.Held() {
		return access.ErrHeld
	}
	return nil
}

// checkMember returns an error if the node has left the cluster. A node that waits to join is missing from the map too,
// but has never stored a record.
func (n *Node) checkMember() error {
	if m := n.node.Map(); m.Index(n.self.Name) < 0 && !n.journal.Newest().IsZero() {
		return fmt.Errorf("%w: %s has left the cluster, in epoch %d or earlier",
			events.ErrStaleMap, n.self.Name, m.Epoch())
	}
	return nil
}

// partsReady returns the reason why the node's disk, certificate or connections keep it from serving, or nil.
func (n *Node) partsReady() error {
	if err := n.node.CheckDisk(); err != nil {
		return err
	}
	if err := n.certificate.check(); err != nil {
		return err
	}

	if n.conn != nil && !n.conn.IsConnected() {
		return fmt.Errorf("%w: no NATS server can be reached", events.ErrUnreachable)
	}
	if n.bus != nil {
		if err := n.bus.Ready(); err != nil {
			return err
		}
	}

	return n.meeting.err()
}

// refillLogDelay is how long Filled waits for a refill before it logs the reason for the wait. A refill is the copying
// of keys to an empty node.
const refillLogDelay = 3 * time.Second

// Filled waits until the node participates in the cluster. That requires all of the following:
//
//   - The node is not refilling. If keys have several copies, a node with a new data directory must first copy its
//     records from the other nodes, and all of those have to answer.
//   - It has met all peers that are up, and those count it as up.
//   - It has fetched the current users, and so accepts logins.
//
// It does not wait while the node's data is missing, because only an operator can change that. If the node fails
// meanwhile, Filled returns an error and leaves the reason to [Node.Failed].
func (n *Node) Filled(ctx context.Context) error {
	logged := false
	for start := time.Now(); n.node.Refilling() || cmp.Or(n.meeting.err(), n.checkLogins()) != nil; {
		if len(n.life.failed) > 0 {
			return fmt.Errorf("%w before it was ready", events.ErrStopped)
		}
		if n.node.Missing() != nil {
			return nil
		}
		if !logged && n.node.Refilling() && time.Since(start) > refillLogDelay {
			logged = true
			n.log.Info("waiting for all other nodes: the data directory is new, and they may hold records for it")
		}
		if err := sleep.For(ctx, 10*time.Millisecond); err != nil {
			return fmt.Errorf("copy records from the other nodes: %w", err)
		}
	}

	if n.bus != nil {
		n.bus.UpdateQueueGroup() // the caller may send a request at once
	}
	return nil
}
