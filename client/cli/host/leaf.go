package host

import (
	"context"
	"slices"
	"time"

	"dht/configs"
	"dht/events"
)

// hubAddrs returns the addresses through which a leaf can connect to the cluster.
func hubAddrs(c *configs.Config, self configs.Node) (list []string) {
	if !self.Leaf {
		return nil
	}
	for _, other := range c.Nodes {
		if hub := other.Reached().Hub; hub != "" && other.Name != self.Name {
			list = append(list, hub)
		}
	}
	return list
}

// beatInterval returns a node's heartbeat interval. It is longer for a leaf, which may be a phone that should sleep.
func beatInterval(self configs.Node) events.BeatInterval {
	if self.Leaf {
		return events.LeafInterval
	}
	return 0
}

// natsClusterName returns the cluster name of the embedded NATS servers. A leaf has none: it connects to one hub.
func natsClusterName(c *configs.Config, self configs.Node) string {
	if self.Leaf {
		return ""
	}
	return "dht-" + c.Name
}

// leafReplyTimeout is how long a leaf waits for replies. Its radio may have to wake up first.
const leafReplyTimeout = 3 * time.Second

// watchHub keeps a leaf connected to a hub. If no node replies to a heartbeat, the connection is dead, as after a phone
// has changed networks, and the leaf redials. While no hub is reachable, it dials only briefly at each heartbeat.
func (n *Node) watchHub(ctx context.Context) {
	if n.broker == nil || !n.self.Leaf {
		return
	}
	for alone := false; sleep(ctx, n.node.UntilHeartbeat()) == nil; {
		n.setDialing(true)
		if sleep(ctx, leafReplyTimeout) != nil {
			return
		}
		wasAlone := alone
		alone = len(n.broker.Joined()) == 0
		switch {
		case alone:
			n.setDialing(!wasAlone) // it may just have lost its hub
		case n.isolated():
			n.log.Warn("no node answers through the hub: reconnecting")
			n.broker.Rejoin()
		}
	}
}

// isolated reports whether no other node has replied since the last heartbeat.
func (n *Node) isolated() bool {
	since := n.node.Clock.Now().Add(-2 * leafReplyTimeout)
	silent, others := n.node.Members().Silent(events.PathNATS, since), n.node.Map().Names(nil)
	others = slices.DeleteFunc(others, func(name string) bool { return name == n.self.Name })
	return len(others) > 0 && len(silent) == len(others)
}

func (n *Node) setDialing(on bool) {
	if err := n.broker.Dial(on); err != nil {
		n.log.Debug("no change", "err", err) // retried at the next heartbeat
	}
}
