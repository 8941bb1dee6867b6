package local

import (
	"net"
	"net/netip"
)

// IsExposed reports whether other machines may be able to connect to a listener on addr.
func IsExposed(addr net.Addr) bool { return !Addr(addr.String()).IsLocal() }

// IsPrivate reports whether a TCP client has an address that the internet does not route.
func IsPrivate(client net.Addr) bool {
	addr, err := netip.ParseAddrPort(client.String())
	return err == nil && isPrivateIP(addr.Addr().Unmap())
}

func isPrivateIP(ip netip.Addr) bool {
	shared := netip.MustParsePrefix("100.64.0.0/10") // RFC 6598; Tailscale uses it
	onLink := ip.IsLoopback() || ip.IsLinkLocalUnicast()
	return onLink || ip.IsPrivate() || shared.Contains(ip)
}
