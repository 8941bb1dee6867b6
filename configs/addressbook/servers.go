package addressbook

import (
	"net/netip"

	"dht/configs"
	"dht/configs/setup"
)

// These addresses are for the embedded NATS server; see package mesh.

// Start has the addresses with which the server starts.
type Start struct {
	Dial   []string            // the routes that it dials
	Routes map[string][]string // as from [Book.Routes]
	Hubs   []string
}

// Start returns the addresses as they were when the book was created.
func (b *Book) Start() Start {
	return Start{routeAddrs(b.initial, b.self), routesOf(b.initial), hubAddrs(b.initial, b.self)}
}

// Route returns the most likely route address of a node, or "".
func (b *Book) Route(name string) string { return b.Reached(name).Route }

// Routes returns the route addresses by node, the most likely first.
func (b *Book) Routes() map[string][]string { return routesOf(b.dialable.Load()) }

// Hubs returns the addresses through which this node can connect to the cluster, if it is a leaf.
func (b *Book) Hubs() []string { return hubAddrs(b.dialable.Load(), b.self) }

// Source returns the address from which this machine reaches the other nodes, or an invalid one if it has no
// route. It does not list the interfaces, because Android restricts that.
func (b *Book) Source() netip.Addr {
	for _, other := range b.dialable.Load().Nodes {
		if addr, err := netip.ParseAddr(other.Advertise); err == nil && other.Name != b.self.Name {
			return setup.SourceFor(addr)
		}
	}
	return setup.DefaultSource() // the others have host names
}

func routesOf(c *configs.Config) map[string][]string {
	routes := map[string][]string{}
	for _, n := range c.Nodes {
		if route := n.Reached().Route; route != "" {
			routes[n.Name] = append(routes[n.Name], route)
		}
	}
	return routes
}

func hubAddrs(c *configs.Config, self configs.Node) (list []string) {
	if !self.Leaf {
		return nil
	}
	for _, other := range c.Nodes {
		if hub := other.Reached().Hub; hub != "" && other.Name != self.Name {
			list = append(list, hub)
		}
	}
	return list
}

// routeAddrs returns the addresses that a node's NATS server dials. They include its own advertised address, to detect
// another process that runs as this node. A server that dials itself notices and stops trying.
func routeAddrs(c *configs.Config, self configs.Node) (list []string) {
	for _, other := range c.Nodes {
		if route := other.Reached().Route; route != "" && (other.Name != self.Name || self.Advertise != "") {
			list = append(list, route)
		}
	}
	return list
}
