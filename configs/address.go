package configs

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Listen is one address on which a node listens. Key is the name of its setting in the cluster file, such as "tcp".
type Listen struct{ Key, Addr string }

// Listens returns the node's listen addresses. The hub address has no scheme.
func (n Node) Listens() (list []Listen) {
	hub := strings.TrimPrefix(n.Hub, overWebSocket)
	for _, l := range []Listen{{"tcp", n.TCP}, {"bus", n.Bus}, {"route", n.Route}, {"hub", hub}, {"http", n.HTTP}} {
		if l.Addr != "" {
			list = append(list, l)
		}
	}
	return list
}

// overWebSocket is the prefix of a hub address at which leaves connect by WebSocket, as through a reverse proxy. A leaf
// is a node that only dials out, and a hub address is where another node listens for leaves.
const overWebSocket = "ws://"

// Reached returns n with the addresses that others dial. A leaf has none. Advertise replaces the host of every address
// that is not loopback.
func (n Node) Reached() Node {
	scheme := ""
	if strings.HasPrefix(n.Hub, overWebSocket) {
		scheme = overWebSocket
	}
	n.Hub = strings.TrimPrefix(n.Hub, scheme)

	for _, addr := range []*string{&n.TCP, &n.Bus, &n.Route, &n.Hub, &n.HTTP} {
		_, port, err := net.SplitHostPort(*addr)
		switch {
		case n.Leaf:
			*addr = ""
		case err == nil && n.Advertise != "" && !Loopback(*addr):
			*addr = net.JoinHostPort(n.Advertise, port)
		}
	}

	if n.Hub != "" {
		n.Hub = scheme + n.Hub
	}
	return n
}

// Exposed returns the node's addresses that other machines can reach.
func (n Node) Exposed() (list []Listen) {
	for _, l := range n.Listens() {
		if !Loopback(l.Addr) {
			list = append(list, l)
		}
	}
	return list
}

// Loopback reports whether only this machine can reach addr, a host:port.
func Loopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// CheckAddress validates a host:port address. The host may be empty.
func CheckAddress(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || strings.ContainsAny(host, "/@") || strings.ContainsFunc(host, isInvisible) {
		return fmt.Errorf("is not host:port")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("has no port: write a number from 1 to 65535 after the colon")
	}
	return nil
}

// isHost reports whether others can dial host, a name or an address.
func isHost(host string) bool {
	if ip := net.ParseIP(host); ip != nil {
		return !ip.IsUnspecified()
	}
	return !strings.ContainsAny(host, ":/@[]") && !strings.ContainsFunc(host, isInvisible)
}

// isInvisible reports whether r is invisible, such as a pasted no-break space.
func isInvisible(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }

// anyPort reports whether l lets the system choose the port. That is not allowed for tcp, which peers find only
// through the cluster file.
func (l Listen) anyPort() bool {
	_, port, err := net.SplitHostPort(l.Addr)
	return err == nil && port == "0" && l.Key != "tcp"
}

// isWildcard reports whether l is a wildcard address.
func (l Listen) isWildcard() bool {
	host, _, _ := net.SplitHostPort(l.Addr)
	return host == "" || net.ParseIP(host).IsUnspecified()
}

// conflictKey returns a string that is equal for two listen addresses that would use the same port of one machine. Each
// leaf is assumed to have a machine of its own, and so are nodes that advertise different hosts.
func (n Node) conflictKey(l Listen) string {
	switch {
	case n.Leaf:
		return n.Name + " " + l.normalized()
	case n.Advertise == "":
		return l.normalized()
	case Loopback(l.Addr):
		// Every machine has the loopback address, so the advertised host must tell the machines apart.
		return n.Advertise + " " + l.normalized()
	}
	_, port, _ := net.SplitHostPort(l.Addr)
	return Listen{l.Key, net.JoinHostPort(n.Advertise, port)}.normalized()
}

// normalized returns the address in canonical form.
func (l Listen) normalized() string {
	host, port, _ := net.SplitHostPort(strings.ToLower(l.Addr))
	number, _ := strconv.Atoi(port)
	if host == "localhost" {
		host = "127.0.0.1"
	}
	if ip := net.ParseIP(host); ip != nil {
		host = ip.String()
	}
	return net.JoinHostPort(host, strconv.Itoa(number))
}

// Hosts returns the distinct host names and IP addresses at which others reach the node.
func (n Node) Hosts() (hosts []string) {
	for _, l := range n.Reached().Listens() {
		if host, _, err := net.SplitHostPort(l.Addr); err == nil && !l.isWildcard() && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}
