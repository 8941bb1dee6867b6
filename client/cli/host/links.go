package host

import (
	"slices"
	"strings"

	"github.com/google/uuid"

	"dht/client"
	"dht/events"
)

// serverName is what a node's embedded NATS server is called: two nodes of one
// name must meet, so that one is refused.
func serverName(node string) string { return node + "-" + uuid.NewString() }

// nodeOf is the node whose server is called so.
func nodeOf(server string) string {
	return server[:max(0, len(server)-len(uuid.Nil.String())-1)]
}

// links says how the node is connected to the others.
func (n *Node) links() (links []events.Link) {
	switch {
	case n.broker != nil:
		links = n.routeLinks(n.broker.Joined())
	case n.conn != nil:
		links = append(links, externalLink(n.conn.IsConnected(), client.Addresses(n.conn.ConnectedUrl()), n.config.NATS))
	}
	if n.pool != nil {
		links = append(links, n.pool.Links()...)
	}
	return links
}

// routeLinks are those to the servers of the other nodes by the map in force, joined or not. Who is not
// in the cluster file has come later: its server is known when it has joined. A leaf joins one server only.
func (n *Node) routeLinks(joined []string) (links []events.Link) {
	for i := range joined {
		joined[i] = nodeOf(joined[i])
	}
	for _, name := range n.node.Members().View().Names() {
		isJoined := slices.Contains(joined, name)
		configured, _ := n.config.Node(name)
		if direct := configured.Route != "" && !n.self.Leaf; name == n.self.Name || !direct && !isJoined {
			continue
		}
		l := events.Link{To: name, Path: events.PathRoute, State: events.LinkDown}
		if isJoined {
			l.State = events.LinkUp
		}
		links = append(links, l)
	}
	return links
}

// routeRefused reports whether nobody listened where the server of another node joins this one's.
func (n *Node) routeRefused(name string) bool {
	configured, _ := n.config.Node(name)
	return n.broker.Refused(configured.Reached().Route)
}

func externalLink(connected bool, url string, servers []string) events.Link {
	if connected {
		return events.Link{To: url, Path: events.PathNATS, State: events.LinkUp}
	}
	return events.Link{To: client.Addresses(strings.Join(servers, ",")), Path: events.PathNATS, State: events.LinkDown}
}
