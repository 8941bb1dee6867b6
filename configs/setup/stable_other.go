//go:build !linux && !darwin && !freebsd

package setup

import "net/netip"

// stableSource returns no address, because this system has no socket option that avoids temporary ones.
func stableSource(netip.Addr) netip.Addr { return netip.Addr{} }
