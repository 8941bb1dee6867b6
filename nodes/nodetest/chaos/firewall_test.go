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

// TestFirewall: by configs/deploy/firewall.nft one machine gets 200 connections to a node, and others get theirs.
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
			if err := visit(t, attacker, node, time.Minute); err != nil {
				t.Fatalf("IPv6 %v, connection %d: %v", ipv6, n, err)
			}
		}
		if err := visit(t, attacker, node, 100*time.Millisecond); err == nil {
			t.Errorf("IPv6 %v: there may be more", ipv6)
		}
		if ipv6 { // where all of a network count as one machine
			other = node
		}
		if err := visit(t, other, node, time.Minute); err != nil {
			t.Errorf("IPv6 %v, another machine: %v", ipv6, err)
		}
	}
}

func listenBehindFirewall(t *testing.T) func() error {
	return func() error {
		out, err := exec.Command("nft", "-f", "../../../configs/deploy/firewall.nft").CombinedOutput()
		if bytes.Contains(out, []byte("not supported")) { // by this kernel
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

// visit opens a connection from one host to another, which lasts as long as the test.
func visit(t *testing.T, from, to *hosts.Host, within time.Duration) error {
	return from.Do(func() error {
		conn, err := net.DialTimeout("tcp", net.JoinHostPort(to.Addr().String(), "6222"), within)
		if err == nil {
			t.Cleanup(func() { conn.Close() })
		}
		return err
	})
}
