package host

import (
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"dht/client"
	"dht/events"
)

// serverName returns a unique name for a node's embedded NATS server. If two processes have the same node name, both
// must be able to join the bus. Only then can they find each other, so that one of them is rejected.
func serverName(node string) string { return node + "-" + uuid.NewString() }

// nodeOf is the inverse of serverName.
func nodeOf(server string) string {
	return server[:max(0, len(server)-len(uuid.Nil.String())-1)]
}

// links describes the node's connections to the other nodes, as dht status shows them.
func (n *Node) links() (links []events.Link) {
	switch {
	case n.broker != nil:
		links = n.routeLinks(peersOf(n.broker.Joined()))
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
		direct := n.book.route(name) != "" && !n.self.Leaf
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
	return n.broker.Refused(n.book.route(name))
}

// externalLink describes the connection to the external NATS servers.
func externalLink(connected bool, url string, servers []string) events.Link {
	if connected {
		return events.Link{To: url, Path: events.PathNATS, State: events.LinkUp}
	}
	return events.Link{To: client.Addresses(strings.Join(servers, ",")), Path: events.PathNATS, State: events.LinkDown}
}

// answersOverTCP reports whether a peer has sent something over TCP within the last three heartbeats, plus an allowance
// for a slow link. The pool of TCP connections exchanges heartbeats with any node that has stopped responding on the
// bus. So the result shows whether such a node is still running.
func (n *Node) answersOverTCP(name string) bool {
	node := n.opened.Load()
	if node == nil || node.Map().Index(name) < 0 || name == n.self.Name {
		return false
	}

	since := node.Clock.Now().Add(-3*events.BeatEvery - node.Members().Link(name).HedgeDelay())
	return !slices.Contains(node.Members().Silent(events.PathTCP, since), name)
}

// timeout returns how long to wait for a peer: base on a fast link, and longer on a slow one.
func (n *Node) timeout(peer string, base time.Duration) time.Duration {
	return n.node.Members().Link(peer).Timeout(base)
}
