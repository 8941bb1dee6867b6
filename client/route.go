package client

import "dht/nodes/placement"

// Route says whom requests are sent to.
type Route string

// Routes. A broadcast is heard, and can be watched, by everybody.
const (
	RouteAuto      Route = ""          // one node that brings the request to its end, over TCP where it can be reached
	RouteBroadcast Route = "broadcast" // every node, each of which applies the rules
	RouteAddressed Route = "addressed" // one node that brings the request to its end, over the bus
)

// RouteIn is whom the client sends requests to in a cluster with map m, mostly.
func (c *Client) RouteIn(*placement.Map) Route {
	if c.router == nil {
		return RouteBroadcast
	}
	return RouteAddressed
}
