package host

import (
	"context"

	"dht/broker"
	"dht/configs"
	"dht/events"
	"dht/events/util/chans"
	"dht/nodes/mesh"
)

// openBroker starts the embedded NATS server.
func (n *Node) openBroker(ctx context.Context) (err error) {
	start := n.book.Start()
	o := broker.Options{
		Name:      mesh.ServerName(n.self.Name),
		Cluster:   natsClusterName(n.config, n.self),
		Listen:    n.self.Bus,
		Advertise: n.self.Advertise,
		Route:     n.self.Route,
		Routes:    start.Dial,
		Hub:       n.self.Hub,
		Hubs:      start.Hubs,
		PollEvery: beatInterval(n.self).Duration(),
		Alive:     n.isAlive,
		Logger:    n.log,
	}
	n.secureBroker(&o)

	n.broker, err = broker.Open(ctx, o)
	if err != nil {
		return err
	}

	n.life.addPart("nats server", n.broker.Close)
	n.life.addWatchers(n.runMesh)
	return nil
}

// isAlive reports whether the node of another NATS server answers over TCP.
func (n *Node) isAlive(server string) bool {
	node := n.opened.Load()
	return node != nil && mesh.AnswersOverTCP(node, mesh.NodeOf(server))
}

// runMesh keeps the embedded NATS server connected until ctx is done.
func (n *Node) runMesh(ctx context.Context) {
	start := n.book.Start()
	mesh.Run(ctx, mesh.Options{
		Node:         n.node,
		IsLeaf:       n.self.Leaf,
		Broker:       n.broker,
		Bus:          n.bus,
		Pool:         n.pool,
		Addresses:    n.book,
		Logger:       n.log,
		DialedRoutes: start.Routes,
		DialedHubs:   start.Hubs,
		Send:         n.verbs.send,
		Late:         n.late,
		OnWake:       func() { chans.Signal(n.woke) },
	})
}

// noteLate lets a leaf check its hub early, because a request of the node or of a client in its process is late.
func (n *Node) noteLate() { chans.Signal(n.late) }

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
