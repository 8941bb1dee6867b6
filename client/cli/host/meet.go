package host

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"dht/events"
)

const (
	// refillLogDelay is how long a new node is waited for without a word.
	refillLogDelay = 3 * time.Second
	// meetTimeout is how long after its start a node waits for others that are up and do not
	// answer it. Who is down is not waited for when that shows.
	meetTimeout = 10 * time.Second
)

// Filled waits until the node takes part: it has to meet those that are up. Where keys have
// several copies, one whose folder is new first takes over what the others hold, and needs
// them all for that. If the node fails meanwhile, Filled returns an error and leaves the reason to [Node.Failed].
func (n *Node) Filled(ctx context.Context) error {
	logged := false
	for start := time.Now(); n.node.Refilling() || n.checkPeersMet() != nil; {
		if len(n.failed) > 0 {
			return fmt.Errorf("%w before it was ready", events.ErrStopped)
		}
		if !logged && n.node.Refilling() && time.Since(start) > refillLogDelay {
			logged = true
			n.log.Info("waiting for all other nodes: the data folder is new, and they may hold records for it")
		}
		if err := sleep(ctx, 10*time.Millisecond); err != nil {
			return fmt.Errorf("take over what the other nodes hold: %w", err)
		}
	}
	return nil
}

// announceFilled lets the others know that the node takes part from now on: they may wait for it.
func (n *Node) announceFilled() {
	if n.bus != nil {
		n.bus.SendHeartbeat()
		return
	}
	for _, other := range n.config.Nodes {
		if other.Name != n.self.Name {
			n.pool.Beat(other.Name)
		}
	}
}

// probePeers shows at once which of the others are down, and need not be waited for.
func (n *Node) probePeers() {
	for _, other := range n.node.Map().Names(nil) {
		n.pool.Beat(other)
	}
}

// checkPeersMet says whom the node has yet to meet after its start: what it, or its NATS server,
// sends to them may not arrive. A write would then wait for an answer, and in the end nobody
// could say what has become of it. Whoever has joined the cluster since has met this node by then.
func (n *Node) checkPeersMet() error {
	now, path := n.node.Clock.Now(), events.PathNATS
	if n.bus == nil {
		path = events.PathTCP
	}
	if now.Sub(n.openedAt) > meetTimeout {
		return nil
	}
	hasJoined := func(name string) bool { return n.initialMap.Index(name) < 0 }
	unmet := slices.DeleteFunc(n.node.Members().Unmet(path, now), hasJoined)
	if len(unmet) == 0 {
		return nil
	}
	return fmt.Errorf("%w: it has just started, and has yet to meet %s",
		events.ErrUnreachable, strings.Join(unmet, " and "))
}
