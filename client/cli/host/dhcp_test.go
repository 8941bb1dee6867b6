package host

import (
	"net/netip"
	"testing"
)

func TestCurrentAddress(t *testing.T) {
	var local []netip.Prefix
	for _, prefix := range []string{"127.0.0.1/8", "172.17.0.1/16", "192.168.1.7/24", "192.168.1.8/24", "fd00::7/64"} {
		local = append(local, netip.MustParsePrefix(prefix))
	}
	preferred := func() []netip.Addr { return []netip.Addr{local[3].Addr()} }
	for configured, want := range map[string]string{
		"192.168.1.8": "192.168.1.8", "192.168.1.5": "192.168.1.7", "fd00::5": "fd00::7",
		"10.0.0.5": "192.168.1.8", "fd01::5": "", "127.0.0.2": "", "pi.local": "", "": "",
	} {
		if got := currentAddress(configured, local, preferred); got != want {
			t.Errorf("currentAddress(%q) = %q, want %q", configured, got, want)
		}
	}
}
