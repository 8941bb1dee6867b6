package setup

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"

	"dht/configs"
	"dht/events"
)

// ThisMachine returns a node for this machine: its host name, and the address at which others most likely reach it.
func ThisMachine() (Host, error) {
	name, _ := os.Hostname() // nodeName has a default
	h := Host{Node: nodeName(name)}
	addrs := addresses(rankBridge)
	if len(addrs) == 0 {
		return h, fmt.Errorf("%w: found no network address of this machine: name it, as in %s=10.0.0.5",
			events.ErrConfig, h.Node)
	}
	h.Address = addrs[0].String()
	return h, nil
}

// Addresses returns the addresses at which other machines may reach this one, the most likely first. It omits the
// bridges of containers and virtual machines, and returns none on Android, which does not list them.
func Addresses() []netip.Addr { return addresses(rankVPN) }

// addresses returns this machine's addresses of at least the given [rank], the best first.
func addresses(minRank int) (list []netip.Addr) {
	ranks, routed := map[netip.Addr]int{}, defaultSource()
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		addrs, _ := i.Addrs()
		for _, addr := range addrs {
			prefix, _ := netip.ParsePrefix(addr.String()) // an invalid one has rank 0
			ip := prefix.Addr()
			if ranks[ip] = rank(i, ip, ip == routed); ranks[ip] >= minRank {
				list = append(list, ip)
			}
		}
	}
	slices.SortStableFunc(list, func(a, b netip.Addr) int { return ranks[b] - ranks[a] })
	return list
}

// defaultSource returns the source address of the default IPv4 route, if there is one. Connecting a UDP socket only
// consults the routing table, and sends nothing.
func defaultSource() netip.Addr {
	conn, err := net.DialUDP("udp4", nil, &net.UDPAddr{IP: net.IPv4(203, 0, 113, 1), Port: 9}) // reserved for examples
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// recordOwnAddresses notes which nodes have an address of this machine, so that they follow it to a new one even if
// they are restored from a backup that was made before their first start.
func recordOwnAddresses(c *configs.Config) error {
	own := addresses(rankBridge)
	for _, n := range c.Nodes {
		if ip, _ := netip.ParseAddr(n.Advertise); slices.Contains(own, ip) {
			if err := c.SaveMachine(n.Name, configs.Machine{OwnAddress: n.Advertise}); err != nil {
				return err
			}
		}
	}
	return nil
}

// nodeName turns a host name into a valid node name.
func nodeName(host string) string {
	host, _, _ = strings.Cut(strings.ToLower(host), ".")
	host = strings.Trim(regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(host, "-"), "-")
	if host == "" || host == "ca" { // ca.pem is taken
		return "first"
	}
	return host[:min(len(host), 63)]
}

// The kinds of networks, from worst to best.
const (
	rankBridge = 1 + 2*iota // of containers and virtual machines
	rankVPN
	rankPhysical
	rankDefaultRoute
)

// rank rates an address by its kind of network; 0 is unusable. Within each kind, IPv4 precedes IPv6, whose addresses
// are often temporary.
func rank(i net.Interface, ip netip.Addr, hasDefaultRoute bool) int {
	if i.Flags&net.FlagUp == 0 || i.Flags&net.FlagRunning == 0 || !ip.IsGlobalUnicast() {
		return 0
	}
	n := rankPhysical
	switch {
	case hasDefaultRoute:
		n = rankDefaultRoute
	case regexp.MustCompile(`^(docker|br-|bridge|virbr|veth|vEthernet|vmnet|vboxnet|lx[cd]br|incusbr|cni|podman)`).
		MatchString(i.Name):
		n = rankBridge
	case i.Flags&net.FlagPointToPoint != 0:
		n = rankVPN
	}
	if ip.Is4() {
		n++
	}
	return n
}
