package setup

import (
	"net/netip"
	"os/exec"
	"runtime"
	"syscall"
	"testing"

	"dht/nodes/nodetest/needs"
)

func TestAddresses_PreferStableIPv6(t *testing.T) {
	needs.Programs(t, "ip")
	runtime.LockOSThread() // never unlocked, so that the thread and its network end with the test
	if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
		t.Skipf("cannot create a network: %v", err)
	}
	const script = `ip link add eth0 type veth peer name peer
		cd /proc/sys/net/ipv6/conf/eth0; echo 2 >use_tempaddr; echo 0 >accept_dad
		ip link set peer up; ip link set eth0 up
		ip address add fd00::5/64 dev eth0 mngtmpaddr nodad`
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	var all []netip.Addr
	needs.Until(t, "waiting until the kernel adds a temporary address", func() bool {
		all = Addresses()
		return len(all) == 2
	})
	if stable := netip.MustParseAddr("fd00::5"); all[0] != stable || Stable(all[1]) != stable {
		t.Errorf("got %v, and %v in place of the second; want %v first and in its place", all, Stable(all[1]), stable)
	}
}
