//go:build unix

package chaos_test

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"testing"
	"time"

	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
)

// With configs/deploy/firewall.nft, one machine gets at most 200 connections to a node, and other machines can still
// connect.
func TestFirewall(t *testing.T) {
	needs.Programs(t, "nft")
	t.Parallel()
	for _, ipv6 := range []bool{false, true} {
		network := openNetwork(t, ipv6)
		node, errNode := network.Add()
		attacker, errAttacker := network.Add()
		other, errOther := network.Add()
		err := errors.Join(errNode, errAttacker, errOther, node.Do(listenBehindFirewall(t)))
		if errors.Is(err, errors.ErrUnsupported) {
			t.Skip(err)
		} else if err != nil {
			t.Fatal(err)
		}
		for n := range 200 {
			if err := openConn(t, attacker, node, time.Minute); err != nil {
				t.Fatalf("IPv6 %v, connection %d: %v", ipv6, n, err)
			}
		}
		if err := openConn(t, attacker, node, 100*time.Millisecond); err == nil {
			t.Errorf("IPv6 %v: the 201st connection was accepted", ipv6)
		}
		if ipv6 { // a whole IPv6 network counts as one machine
			other = node
		}
		if err := openConn(t, other, node, time.Minute); err != nil {
			t.Errorf("IPv6 %v, another machine: %v", ipv6, err)
		}
	}
}

func listenBehindFirewall(t *testing.T) func() error {
	return func() error {
		out, err := exec.Command("nft", "-f", "../../../configs/deploy/firewall.nft").CombinedOutput()
		if bytes.Contains(out, []byte("not supported")) { // the kernel lacks support
			err = errors.ErrUnsupported
		}
		if err != nil {
			return fmt.Errorf("nft: %w\n%s", err, out)
		}
		l, err := net.Listen("tcp", ":6222")
		if err == nil {
			t.Cleanup(func() { l.Close() })
		}
		return err
	}
}

// openConn opens a connection from one host to another, and keeps it until the test ends.
func openConn(t *testing.T, from, to *hosts.Host, within time.Duration) error {
	return from.Do(func() error {
		conn, err := net.DialTimeout("tcp", net.JoinHostPort(to.Addr().String(), "6222"), within)
		if err == nil {
			t.Cleanup(func() { conn.Close() })
		}
		return err
	})
}
