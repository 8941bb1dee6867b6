package host

import (
	"net"
	"net/netip"
	"time"

	"dht/configs/setup"
	"dht/events/util/uptime"
)

// minSleep is the shortest sleep that counts. Connections outlast a shorter one.
const minSleep = 2 * time.Second

// wakeDetector notices that the machine has slept, or has lost the address that it was using. It sends nothing, and so
// does not wake a phone's radio. It is not safe for concurrent use.
type wakeDetector struct {
	slept  func() time.Duration // in all; a process that was merely stalled has not slept
	source func() netip.Addr    // from which the machine reaches its peers; invalid without a network
	isOwn  func(netip.Addr) bool

	// As of the last check.
	lastSlept  time.Duration
	lastSource netip.Addr
}

func (n *Node) newWakeDetector() *wakeDetector {
	return &wakeDetector{
		slept:      uptime.New().Slept,
		source:     n.sourceAddress,
		isOwn:      isOwnAddress,
		lastSource: n.sourceAddress(),
	}
}

// woke reports whether the machine has slept or has got a new address since the last call. Wi-Fi may return seconds
// after a wake, which then counts as a new address.
func (d *wakeDetector) woke() bool {
	slept := max(d.lastSlept, d.slept())
	hasSlept := slept-d.lastSlept >= minSleep
	d.lastSlept = slept

	// Connections outlast a change of the preferred address, as when IPv6 rotates its temporary ones.
	source := d.source()
	if source.IsValid() && d.lastSource.IsValid() && (source == d.lastSource || d.isOwn(d.lastSource)) {
		return hasSlept
	}

	d.lastSource = source
	return hasSlept || source.IsValid()
}

// sourceAddress returns the address from which this machine reaches the other nodes, or an invalid one if it has no
// route. It does not list the interfaces, because Android restricts that.
func (n *Node) sourceAddress() netip.Addr {
	for _, other := range n.book.dialable.Load().Nodes {
		if addr, err := netip.ParseAddr(other.Advertise); err == nil && other.Name != n.self.Name {
			return setup.SourceFor(addr)
		}
	}
	return setup.DefaultSource() // the others have host names
}

// isOwnAddress reports whether this machine has addr.
func isOwnAddress(addr netip.Addr) bool {
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(addr, 0)))
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
