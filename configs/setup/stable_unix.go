//go:build linux || darwin || freebsd

package setup

import (
	"net"
	"net/netip"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// stableSource returns the address from which this machine would send to dst if it avoided temporary addresses.
func stableSource(dst netip.Addr) netip.Addr {
	return sourceFor(&net.Dialer{Control: preferStable}, dst)
}

func preferStable(_, _ string, conn syscall.RawConn) (err error) {
	const (
		linuxAddrPreferences = 72 // IPV6_ADDR_PREFERENCES
		linuxPreferPublic    = 2  // IPV6_PREFER_SRC_PUBLIC
		bsdPreferTemporary   = 63 // IPV6_PREFER_TEMPADDR
	)
	set := func(fd uintptr) {
		if runtime.GOOS == "linux" || runtime.GOOS == "android" {
			err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, linuxAddrPreferences, linuxPreferPublic)
		} else {
			err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, bsdPreferTemporary, 0)
		}
	}
	if err := conn.Control(set); err != nil {
		return err
	}
	return err
}
