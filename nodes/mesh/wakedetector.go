package mesh

import (
	"net"
	"net/netip"
	"time"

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

func newWakeDetector(source func() netip.Addr) *wakeDetector {
	return &wakeDetector{
		slept:      uptime.New().Slept,
		source:     source,
		isOwn:      isOwnAddress,
		lastSource: source(),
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

// isOwnAddress reports whether this machine has addr.
func isOwnAddress(addr netip.Addr) bool {
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(addr, 0)))
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
