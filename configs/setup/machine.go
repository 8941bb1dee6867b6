package setup

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"

	"dht/events"
)

// ThisMachine returns a node for this machine: its host name, and the address at which others most likely reach it.
func ThisMachine() (Host, error) {
	name, _ := os.Hostname() // nodeName has a default
	h := Host{Node: nodeName(name)}
	interfaces, _ := net.Interfaces() // Android denies this; the error below explains what to do
	best := 0
	for _, i := range interfaces {
		addrs, _ := i.Addrs()
		for _, addr := range addrs {
			if network, ok := addr.(*net.IPNet); ok && rank(i, network.IP) > best {
				best, h.Address = rank(i, network.IP), network.IP.String()
			}
		}
	}
	if h.Address == "" {
		return h, fmt.Errorf("%w: found no network address of this machine: name it, as in %s=10.0.0.5",
			events.ErrConfig, h.Node)
	}
	return h, nil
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

// rank rates an address: higher is better, and 0 is unusable. Physical networks come first, then VPNs, then the
// bridges of containers and virtual machines. Within each, IPv4 precedes IPv6, whose addresses are often temporary.
func rank(i net.Interface, ip net.IP) int {
	if i.Flags&net.FlagUp == 0 || i.Flags&net.FlagRunning == 0 || !ip.IsGlobalUnicast() {
		return 0
	}
	n := 5
	switch {
	case regexp.MustCompile(`^(docker|br-|bridge|virbr|veth|vEthernet|vmnet|vboxnet|lx[cd]br|incusbr|cni|podman)`).
		MatchString(i.Name):
		n = 1
	case i.Flags&net.FlagPointToPoint != 0:
		n = 3
	}
	if ip.To4() != nil {
		n++
	}
	return n
}

// Survival describes which failures a cluster with these nodes and copies survives.
func Survival(copies int, nodes []string) string {
	switch {
	case len(nodes) == 1:
		return fmt.Sprintf("With one copy, the keys are unavailable while %s is down, and lost if its disk fails.", nodes[0])
	case copies == 1:
		return "With one copy, a machine's keys are unavailable while it is down or asleep, and lost if its disk fails."
	case copies == 2 && len(nodes) == 2:
		return fmt.Sprintf("Two copies survive a failed disk, but every key is unavailable while either %s or %s is "+
			"down or asleep. Three copies on three machines avoid that.", nodes[0], nodes[1])
	case copies == 2:
		return "Two copies survive a failed disk, but a machine's keys are unavailable while it is down or asleep. " +
			"Three copies avoid that."
	case copies < 5:
		return fmt.Sprintf("With %d copies, every key stays available while any one machine is down.", copies)
	}
	return fmt.Sprintf("With %d copies, every key stays available while any %d machines are down.", copies, (copies-1)/2)
}
