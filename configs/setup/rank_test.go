package setup

import (
	"net"
	"net/netip"
	"testing"
)

func TestRank_PrefersDefaultRoute(t *testing.T) {
	ip, flags := netip.MustParseAddr("10.0.0.5"), net.FlagUp|net.FlagRunning
	wire, bridge := net.Interface{Name: "eth0", Flags: flags}, net.Interface{Name: "br-lan", Flags: flags}
	if rank(bridge, ip, true) <= rank(wire, ip, false) || rank(wire, ip, false) <= rank(bridge, ip, false) {
		t.Error("want the default route first, then physical networks, then bridges")
	}
}

func TestAddresses_WithoutInterfaces(t *testing.T) {
	routed := netip.MustParseAddr("192.168.1.23")
	if got := addressesOf(nil, routed, rankVPN); len(got) != 1 || got[0] != routed {
		t.Errorf("got %v, want the address of the default route", got)
	}
	if got := addressesOf(nil, netip.Addr{}, rankVPN); len(got) != 0 {
		t.Errorf("got %v without a default route", got)
	}
}
