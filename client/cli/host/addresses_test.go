package host_test

import (
	"fmt"
	"net"
	"slices"
	"testing"

	"dht/broker"
	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// listen gives node i of c a port of its own.
func listen(t *testing.T, c *configs.Config, i int) net.Listener {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c.Nodes[i].TCP = listener.Addr().String()
	return listener
}

func open(t *testing.T, c *configs.Config, i int, listener net.Listener) *host.Node {
	t.Helper()
	n, err := host.Open(t.Context(), host.Options{Config: c, Node: c.Nodes[i], TCP: listener})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { hosttest.Close(t, n) })
	return n
}

// A node restarts on another port, with a cluster file that is otherwise unchanged. The others still reach it over TCP,
// although their files name the old port.
func TestNode_MovesToAnotherPort(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	b, err := broker.Open(t.Context(), broker.Options{Name: "test", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	older := hosttest.Config(events.Cluster{Name: "three", Epoch: 1, Copies: 1, Nodes: []events.Member{
		{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: `prefix "m"`}, {Name: "android", Rule: "otherwise"}}},
		b.URL(), t.TempDir())
	listeners := []net.Listener{listen(t, older, 0), listen(t, older, 1), listen(t, older, 2)}
	mac := open(t, older, 1, listeners[1])
	others := []*host.Node{open(t, older, 0, listeners[0]), open(t, older, 2, listeners[2])}
	before := older.Nodes[1].TCP
	hosttest.Close(t, mac)

	occupied, err := net.Listen("tcp", before) // something other than a node takes the old port
	if err != nil {
		t.Fatal(err)
	}
	defer occupied.Close()
	newer := *older
	newer.Nodes = slices.Clone(older.Nodes)
	mac = open(t, &newer, 1, listen(t, &newer, 1))
	if got := mac.Info().Addresses.TCP; got != mac.TCPAddr().String() || got == before {
		t.Errorf("the node reports the address %s, want %s", got, mac.TCPAddr())
	}
	for _, n := range others {
		c, err := client.ConnectTCP(t.Context(), n.TCPAddr().String(), client.Options{Timeout: needs.Patience})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		key := fmt.Append(nil, "m of ", n.Info().Node)
		needs.Eventually(t, func() error {
			_, err := c.Put(t.Context(), key, nil)
			return err
		})
	}
}
