package host

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"

	"dht/configs"
	"dht/events"
	"dht/nodes/settings"
)

// recallAddresses lays the members and addresses that the node remembers over the cluster file.
func (n *Node) recallAddresses() {
	n.followAddress()
	n.book = &addressBook{self: n.self, config: n.config, settings: n.settings}
	n.dialable = n.settingsFile.saved.Dialable(n.config)
}

// reclaimAddresses acts if another process has published its addresses under this member's name. It dials that process,
// so that one of the two yields: NATS servers do not relay between routes, and the other's next dial may be far off.
func (n *Node) reclaimAddresses(ctx context.Context) {
	var other settings.Node
	own := *n.book.published.Load()
	if n.node.Map().Index(n.self.Name) < 0 || !n.settings.Get(settings.NodePrefix+n.self.Name, &other) || other == own {
		return
	}
	if own.Route != "" && other.Route != "" && other.Route != own.Route && !peersOf(n.broker.Joined())[n.self.Name] {
		if err := n.broker.Redial(other.Route); err != nil {
			n.log.Debug("cannot dial another process of this node", "err", err)
		}
	}
	if sleep(ctx, events.BeatEvery) == nil { // the pause paces two processes that both stay
		n.book.restore()
	}
}

// addresses returns the addresses that the node advertises as self. listening is its TCP address, or nil.
func (n *Node) addresses(self configs.Node, listening net.Addr) (a events.Addresses) {
	at := self.Reached()
	if listening != nil {
		a.TCP = advertisedAddr(at.TCP, listening.String())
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

// addressBook publishes this node's addresses in the settings, and looks up those of others. What a node has published
// takes precedence over the cluster file.
type addressBook struct {
	self      configs.Node
	config    *configs.Config
	settings  *settings.Store
	published atomic.Pointer[settings.Node] // this process's addresses
}

// publish records in the settings where others reach this node.
func (b *addressBook) publish(self configs.Node, a events.Addresses) {
	b.published.Store(&settings.Node{Advertise: self.Advertise, Leaf: self.Leaf,
		TCP: a.TCP, Bus: a.Bus, Route: a.Route, Hub: self.Reached().Hub, HTTP: a.HTTP})
	b.restore()
}

// restore makes the settings name this process's addresses. A clone of its disk may have published others.
func (b *addressBook) restore() {
	_ = b.settings.Set(settings.NodePrefix+b.self.Name, b.published.Load()) // strings always encode
}

// ownHosts returns the hosts at which the node is reached, including an address that has changed while it runs.
func (b *addressBook) ownHosts() []string {
	var published settings.Node
	b.settings.Get(settings.NodePrefix+b.self.Name, &published)
	return append(b.self.Hosts(), published.Advertise)
}

// tcpAddrs returns the TCP addresses at which a peer may be, given the one that it has announced, if any.
func (b *addressBook) tcpAddrs(peer, announced string) []string {
	var published settings.Node
	b.settings.Get(settings.NodePrefix+peer, &published)
	addrs := []string{cmp.Or(announced, published.TCP)}
	for _, other := range b.config.Nodes {
		if other.Name == peer {
			addrs = append(addrs, other.Reached().TCP)
		}
	}
	return slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == "" })
}

// listens reports whether a node is known not to be a leaf, from what it has published or else from the cluster file.
func (b *addressBook) listens(name string) bool {
	var published settings.Node
	if b.settings.Get(settings.NodePrefix+name, &published) {
		return !published.Leaf
	}
	configured, err := b.config.Node(name)
	return err == nil && !configured.Leaf
}
