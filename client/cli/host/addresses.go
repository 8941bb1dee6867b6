package host

import (
	"net"
	"strings"

	"dht/events"
)

// addresses returns the addresses that the node advertises. listener is the TCP listener, or nil.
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

// advertisedAddr combines the configured host with the actual port, which the system chooses if the configured one is
// 0. It returns "" if the configured host cannot be dialed.
func advertisedAddr(configured, listening string) string {
	host, _, err := net.SplitHostPort(configured)
	if ip := net.ParseIP(host); err != nil || host == "" || ip != nil && ip.IsUnspecified() {
		return ""
	}
	port := strings.TrimSuffix(listening[strings.LastIndexByte(listening, ':')+1:], "/")
	return net.JoinHostPort(host, port)
}
