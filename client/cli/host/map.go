package host

import (
	"context"

	"dht/events"
)

// watchMap logs when the node adopts a newer cluster map.
func (n *Node) watchMap(ctx context.Context) {
	for epoch := n.initialMap.Epoch(); ; {
		changed := n.node.MapChanged() // before reading the map, so that no change is missed
		if now := n.Info(); now.Map.Epoch > epoch {
			epoch = now.Map.Epoch
			n.logMap(now)
		}

		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

func (n *Node) logMap(now events.Info) {
	if now.Rule == "" {
		n.log.Info("this node is not in the newer cluster map", "epoch", now.Map.Epoch)
		return
	}
	n.log.Info("adopted a newer cluster map", "epoch", now.Map.Epoch, "rule", now.Rule)
}
