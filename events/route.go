package events

import "strings"

// Route is the way by which a request has reached the cluster. It never names the sender, because events report it to
// other clients.
type Route string

// The routes, besides those of [RouteTo].
const (
	RouteBroadcast Route = "broadcast" // on [Subjects.Broadcast]
	RouteAny       Route = "any"       // on [Subjects.Any]
	RouteTCP       Route = "tcp"       // not on the bus
	RouteInner     Route = "inner"     // from a node, as a step of a transaction
)

// maxRoute limits the length of a route, which a node keeps in its queue of events.
const maxRoute = 128

// RouteTo returns the route of a request on [Subjects.Node].
func RouteTo(node string) Route { return Route("node." + node) }

// Node returns the node that r addresses, or "" if it addresses none.
func (r Route) Node() string {
	if node, found := strings.CutPrefix(string(r), "node."); found {
		return node
	}
	return ""
}

// Via returns the subject that sends op by route r, or "" if r is no route on the bus.
func (s Subjects) Via(r Route, op Op) string {
	switch {
	case r == RouteBroadcast:
		return s.Broadcast(op)
	case r == RouteAny:
		return s.Any(op)
	case r.Node() != "" && op == OpCommit: // as an [UpdateCommit]
		return s.Node(r.Node(), OpUpdate)
	case r.Node() != "":
		return s.Node(r.Node(), op)
	}
	return ""
}

// route reads a route. It returns "" for one that is too long. It does not allocate for the most common ones.
func (s *scanner) route() (Route, error) {
	text, err := s.Text()
	switch {
	case len(text) > maxRoute:
		return "", err
	case string(text) == string(RouteAny):
		return RouteAny, err
	case string(text) == string(RouteInner):
		return RouteInner, err
	}
	return Route(text), err
}
