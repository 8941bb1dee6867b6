package host

import (
	"net"
	"strings"

	"dht/events"
)

// addresses are where others reach what the node serves, with Redis clients on listener.
func (n *Node) addresses(listener net.Listener) (a events.Addresses) {
	at := n.self.Reached()
	if listener != nil {
		a.TCP = advertisedAddr(at.TCP, listener.Addr().String())
	}
	if n.broker != nil {
		a.Bus = advertisedAddr(at.Bus, n.broker.URL())
		if route := n.broker.RouteAddr(); route != nil {
			a.Route = advertisedAddr(at.Route, route.String())
		}
	}
	a.HTTP = advertisedAddr(at.HTTP, n.PageURL())
	return a
}

// advertisedAddr is the host that the cluster file says, with the port on which the node
// listens, which the system chose where the file says 0. It is empty where the file says
// no host that others could dial.
func advertisedAddr(configured, listening string) string {
	host, _, err := net.SplitHostPort(configured)
	if ip := net.ParseIP(host); err != nil || host == "" || ip != nil && ip.IsUnspecified() {
		return ""
	}
	port := strings.TrimSuffix(listening[strings.LastIndexByte(listening, ':')+1:], "/")
	return net.JoinHostPort(host, port)
}
