package configs

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Listen is one address on which a node listens.
type Listen struct{ Key, Addr string }

// Listens are the addresses on which the node listens: hub without what says how leaves join there.
func (n Node) Listens() (list []Listen) {
	hub := strings.TrimPrefix(n.Hub, overWebSocket)
	for _, l := range []Listen{{"tcp", n.TCP}, {"bus", n.Bus}, {"route", n.Route}, {"hub", hub}, {"http", n.HTTP}} {
		if l.Addr != "" {
			list = append(list, l)
		}
	}
	return list
}

// overWebSocket begins a hub address where leaves join by WebSocket, as through a reverse proxy.
const overWebSocket = "ws://"

// Reached is n with the addresses by which others dial it: those of a leaf are none, and the host that it
// advertises stands for those on which it listens, but for this machine's own.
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
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// CheckAddress says what is wrong with a host:port. The host may be left out.
func CheckAddress(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || strings.ContainsAny(host, "/@") || strings.ContainsFunc(host, isUnseen) {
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
	return !strings.ContainsAny(host, ":/@[]") && !strings.ContainsFunc(host, isUnseen)
}

// isUnseen reports whether people do not see a letter, as a no-break space that was copied with an address.
func isUnseen(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }

// anyPort reports whether the system may choose the port: where nobody has to find
// it by this file, which is the other nodes' only way to tcp.
func (l Listen) anyPort() bool {
	_, port, err := net.SplitHostPort(l.Addr)
	return err == nil && port == "0" && l.Key != "tcp"
}

// everywhere reports whether it is on all addresses of its machine.
func (l Listen) everywhere() bool {
	host, _, _ := net.SplitHostPort(l.Addr)
	ip := net.ParseIP(host)
	return host == "" || ip != nil && ip.IsUnspecified()
}

// place is equal for addresses of a file that cannot both be listened on. Nodes that advertise different hosts, and
// leaves, are on machines of their own.
func (n Node) place(l Listen) string {
	switch {
	case n.Leaf:
		return n.Name + " " + l.normalized()
	case n.Advertise == "":
		return l.normalized()
	case Loopback(l.Addr):
		return n.Advertise + " " + l.normalized()
	}
	_, port, _ := net.SplitHostPort(l.Addr)
	return Listen{l.Key, net.JoinHostPort(n.Advertise, port)}.normalized()
}

// normalized is the address as all ways of writing it have it.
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

// Hosts are the names and addresses of the machine on which others reach the node, each once.
func (n Node) Hosts() (hosts []string) {
	for _, l := range n.Reached().Listens() {
		if host, _, err := net.SplitHostPort(l.Addr); err == nil && !l.everywhere() && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}
