package setup

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/adrg/xdg"

	"dht/configs"
	"dht/events"
	"dht/events/util/safefile"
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
// bridges of containers and virtual machines.
func Addresses() []netip.Addr { return addresses(rankVPN) }

// addresses returns this machine's addresses of at least the given [rank], the best first.
func addresses(minRank int) []netip.Addr {
	interfaces, _ := net.Interfaces() // Android denies this
	return addressesOf(interfaces, DefaultSource(), minRank)
}

// addressesOf is [addresses] for some interfaces. routed is the source address of the default route, or invalid.
func addressesOf(interfaces []net.Interface, routed netip.Addr, minRank int) (list []netip.Addr) {
	if len(interfaces) == 0 && routed.IsGlobalUnicast() {
		return []netip.Addr{routed}
	}

	ranks := map[netip.Addr]int{}
	for _, i := range interfaces {
		addrs, _ := i.Addrs()
		for _, addr := range addrs {
			prefix, _ := netip.ParsePrefix(addr.String()) // an invalid one has rank 0
			ip := prefix.Addr()
			ranks[ip] = rank(i, ip, ip == routed)
			if ranks[ip] >= minRank {
				list = append(list, ip)
			}
		}
	}

	slices.SortStableFunc(list, func(a, b netip.Addr) int {
		return cmp.Or(ranks[b]-ranks[a], StableFirst(a, b))
	})
	return list
}

// DefaultSource returns the source address of the default route, if there is one. It prefers IPv4.
func DefaultSource() netip.Addr {
	// Both destinations are reserved for examples, so only the default route should lead to them.
	if ip := sourceFor(new(net.Dialer), netip.MustParseAddr("203.0.113.1")); ip.IsValid() {
		return ip
	}
	return stableSource(netip.MustParseAddr("2001:db8::1"))
}

// SourceFor returns the address from which this machine would send to dst, if there is a route.
func SourceFor(dst netip.Addr) netip.Addr { return sourceFor(new(net.Dialer), dst) }

// sourceFor returns the address from which d would send to dst, if there is a route. Connecting a UDP socket only
// consults the routing table, and sends nothing.
func sourceFor(d *net.Dialer, dst netip.Addr) netip.Addr {
	conn, err := d.Dial("udp", netip.AddrPortFrom(dst, 9).String())
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// Stable returns the address to advertise in place of ip, which is an address of this machine. A temporary IPv6 address
// lasts a day at most and does not survive a reboot, so Stable returns a lasting address of the same network if there
// is one. Any other ip is returned unchanged.
func Stable(ip netip.Addr) netip.Addr {
	if !ip.Is6() || !ip.IsGlobalUnicast() {
		return ip
	}
	network := netip.PrefixFrom(ip, 64)
	if source := stableSource(ip.Next()); network.Contains(source) { // the source for ip itself would be ip
		return source
	}
	return ip
}

// StableHost is like [Stable] for an address as text.
func StableHost(host string) string {
	if ip, err := netip.ParseAddr(host); err == nil {
		return Stable(ip).String()
	}
	return host
}

// StableFirst compares two addresses of this machine, so that temporary ones sort last.
func StableFirst(a, b netip.Addr) int {
	order := func(ip netip.Addr) int {
		if Stable(ip) == ip {
			return 0
		}
		return 1
	}
	return order(a) - order(b)
}

// recordOwnAddresses records which nodes advertise an address of this machine. When the machine gets a new address,
// those nodes then advertise the new one. Recording this during setup makes that work even for a node that is restored
// from a backup from before its first start.
func recordOwnAddresses(c *configs.Config) error {
	own := addresses(rankBridge)
	for _, n := range c.Nodes {
		if ip, _ := netip.ParseAddr(n.Advertise); slices.Contains(own, ip) {
			record := configs.Machine{OwnAddress: n.Advertise, Unstarted: markUnstarted(c, n.Name)}
			if err := c.SaveMachine(n.Name, record); err != nil {
				return err
			}
		}
	}
	return nil
}

// markUnstarted creates the file of [configs.Machine.Unstarted], and returns its path, or "" if it cannot. The file
// lies outside the cluster's directory, so that a backup of that directory lacks it.
func markUnstarted(c *configs.Config, node string) string {
	path := filepath.Join(xdg.StateHome, "dht", "unstarted-"+node+"-"+c.ID())
	if safefile.MkdirAll(filepath.Dir(path)) != nil || configs.WriteFile(path, nil) != nil {
		return ""
	}
	return path
}

// nodeName turns a host name into a valid node name.
func nodeName(host string) string {
	host, _, _ = strings.Cut(strings.ToLower(host), ".")
	host = strings.Trim(regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(host, "-"), "-")
	if host == "" || host == "localhost" || host == "ca" { // every phone is localhost, and ca.pem is taken
		return "first"
	}
	return host[:min(len(host), maxNameLength)]
}

// The ranks of the kinds of networks, from worst to best. They are two apart, because an IPv4 address ranks one higher
// than an IPv6 address of the same kind.
const (
	rankBridge = 1 + 2*iota // of containers and virtual machines
	rankVPN
	rankPhysical
	rankDefaultRoute
)

// rank rates an address by its kind of network; 0 is unusable. Within each kind, IPv4 precedes IPv6.
func rank(i net.Interface, ip netip.Addr, hasDefaultRoute bool) int {
	if i.Flags&net.FlagUp == 0 || i.Flags&net.FlagRunning == 0 || !ip.IsGlobalUnicast() {
		return 0
	}

	n := rankPhysical
	switch {
	case hasDefaultRoute && ip.Is4(): // the only IPv6 route may be that of a tunnel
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
