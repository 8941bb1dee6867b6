package host

import (
	"net"
	"strings"

	"dht/events"
	"dht/nodes/settings"
)

// recallAddresses lays the members and addresses that the node remembers over the cluster file.
func (n *Node) recallAddresses() {
	n.dialable = n.replication.saved.Dialable(n.config)
}

// publishAddresses records in the settings where others reach this node.
func (n *Node) publishAddresses(a events.Addresses) {
	unsent := n.settings.Edits()
	_ = n.settings.Set(settings.NodePrefix+n.self.Name, settings.Node{Advertise: n.self.Advertise, Leaf: n.self.Leaf,
		TCP: a.TCP, Bus: a.Bus, Route: a.Route, Hub: n.self.Reached().Hub, HTTP: a.HTTP})
	// Heartbeats spread this edit. Sending it to all peers would cost n² messages when n nodes start.
	n.replication.sentEdits = n.settings.Edits() - unsent
}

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
