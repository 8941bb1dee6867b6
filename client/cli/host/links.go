package host

import (
	"strings"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/mesh"
)

// links describes the node's connections to the other nodes, as dht status shows them.
func (n *Node) links() (links []events.Link) {
	switch {
	case n.broker != nil:
		links = n.routeLinks(mesh.PeersOf(n.broker.Joined()))
	case n.conn != nil:
		links = append(links,
			externalLink(n.conn.IsConnected(), client.Addresses(n.conn.ConnectedUrl()), n.config.NATS))
	}
	if n.pool != nil {
		links = append(links, n.pool.Links()...)
	}
	return links
}

// routeLinks describes the routes, which are the connections to the other nodes' NATS servers. joined has the nodes
// that are connected. A route is listed as down only if this node knows its address and is not a leaf. Any other route
// is listed only while it is up.
func (n *Node) routeLinks(joined map[string]bool) (links []events.Link) {
	for _, name := range n.node.Members().View().Names() {
		direct := n.book.Route(name) != "" && !n.self.Leaf
		hasRoute := direct || joined[name]
		if name == n.self.Name || !hasRoute {
			continue
		}

		l := events.Link{To: name, Path: events.PathRoute, State: events.LinkDown}
		if joined[name] {
			l.State = events.LinkUp
		}
		links = append(links, l)
	}
	return links
}

// routeRefused reports whether another node's route address has refused the connection.
func (n *Node) routeRefused(name string) bool {
	return n.broker.Refused(n.book.Route(name))
}

// externalLink describes the connection to the external NATS servers.
func externalLink(connected bool, url string, servers []string) events.Link {
	if connected {
		return events.Link{To: url, Path: events.PathNATS, State: events.LinkUp}
	}
	return events.Link{To: client.Addresses(strings.Join(servers, ",")), Path: events.PathNATS, State: events.LinkDown}
}

// timeout returns how long to wait for a peer: base on a fast link, and longer on a slow one.
func (n *Node) timeout(peer string, base time.Duration) time.Duration {
	return n.node.Members().Link(peer).Timeout(base)
}
