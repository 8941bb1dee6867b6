package host

import (
	"context"
	"slices"
	"sync"
	"time"

	"dht/configs"
	"dht/events"
)

// hubAddrs are the addresses at which a leaf joins the others.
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

// beatInterval is how often a node beats: a leaf may be a phone, which should sleep.
func beatInterval(self configs.Node) events.BeatInterval {
	if self.Leaf {
		return events.LeafInterval
	}
	return 0
}

// natsClusterName is the name that the joined servers of a cluster share. A leaf has none: it joins one of them alone.
func natsClusterName(c *configs.Config, self configs.Node) string {
	if self.Leaf {
		return ""
	}
	return "dht-" + c.Name
}

// leafReplyTimeout is how long the others may take to answer a leaf, whose radio may have to wake first.
const leafReplyTimeout = 3 * time.Second

// watchHub keeps a leaf joined to a hub until ctx ends; stop waits for that. After each beat it gives the others time
// to answer. If nobody does, the connection to the hub is dead, as after a phone has changed its network: then it dials
// anew. While no hub can be reached it dials for a moment at each beat only.
func (n *Node) watchHub(ctx context.Context) (stop func()) {
	if n.broker == nil || !n.self.Leaf {
		return func() {}
	}
	var watching sync.WaitGroup
	watching.Go(func() {
		for alone := false; sleep(ctx, n.node.UntilHeartbeat()) == nil; {
			n.setDialing(true)
			if sleep(ctx, leafReplyTimeout) != nil {
				return
			}
			wasAlone := alone
			switch alone = len(n.broker.Joined()) == 0; {
			case alone:
				n.setDialing(!wasAlone) // it may just have lost its hub
			case n.isolated():
				n.log.Warn("nobody answers by way of the hub: dialing anew")
				n.broker.Rejoin()
			}
		}
	})
	return watching.Wait
}

// isolated reports whether no other node has answered since the last beat.
func (n *Node) isolated() bool {
	since := n.node.Clock.Now().Add(-2 * leafReplyTimeout)
	silent, others := n.node.Members().Silent(events.PathNATS, since), n.node.Map().Names(nil)
	others = slices.DeleteFunc(others, func(name string) bool { return name == n.self.Name })
	return len(others) > 0 && len(silent) == len(others)
}

func (n *Node) setDialing(on bool) {
	if err := n.broker.Dial(on); err != nil {
		n.log.Debug("no change", "err", err) // until the next beat
	}
}
