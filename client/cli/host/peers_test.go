package host_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"testing"

	"dht/broker"
	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// A Redis client can reach the keys of a node without a TCP address, such as a phone. Its entry node forwards requests
// over the bus.
func TestNode_ForwardsOverTheBus(t *testing.T) {
	t.Parallel()
	b, err := broker.Open(t.Context(), broker.Options{Name: "test", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	c := hosttest.Config(events.Cluster{Name: "two", Epoch: 1, Copies: 1, Nodes: []events.Member{
		{Name: "linux", Rule: `prefix "l"`}, {Name: "phone", Rule: "otherwise"}}}, b.URL(), t.TempDir())
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c.Nodes[0].TCP = listener.Addr().String()
	for i, o := range []host.Options{{TCP: listener}, {}} {
		o.Config, o.Node = c, c.Nodes[i]
		n, err := host.Open(t.Context(), host.WaitingFor(needs.Patience, o))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { hosttest.Close(t, n) })
	}
	conn, err := net.Dial("tcp", c.Nodes[0].TCP)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	const want = "+OK\r\n:1\r\n:2\r\n$4\r\nhere\r\n:2\r\n$-1\r\n"
	if _, err := fmt.Fprint(conn, "MSET l here p there\r\nINCR n\r\nINCR n\r\nGET l\r\nDEL p n\r\nGET p\r\n"); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(want))
	if _, err := io.ReadFull(bufio.NewReader(conn), got); err != nil || string(got) != want {
		t.Errorf("answers %q (%v), want %q", got, err, want)
	}
	checkForwarding(t, c.Nodes[0].TCP)
}

// checkForwarding puts, lists and requests the status through the node at addr, which forwards to the other node.
func checkForwarding(t *testing.T, addr string) {
	t.Helper()
	c, err := client.ConnectTCP(t.Context(), addr, client.Options{Timeout: needs.Patience})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	put, err := c.Put(t.Context(), []byte("p"), []byte("again"), client.AllAnswers())
	if err != nil || put.Node != "phone" || len(put.Answers()) != 2 {
		t.Errorf("put: %+v, %v; want stored on phone, with two answers", put, err)
	}
	if page, err := c.Page(t.Context(), client.Listing{}); err != nil || len(page.Keys) != 2 || len(page.Faults) > 0 {
		t.Errorf("list: %+v, %v; want two keys", page, err)
	}
	status, err := c.Status(t.Context())
	if err != nil || len(status) != 2 || !status[0].Up || !status[1].Up {
		t.Errorf("status: %+v, %v; want two nodes up", status, err)
	}
}
