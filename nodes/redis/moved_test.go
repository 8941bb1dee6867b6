package redis_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// Where a machine has another address, and its node still says the old one, the others reach it at the one from
// which it has begun a connection.
func TestServer_PeerSeenElsewhere(t *testing.T) {
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	s := serve(t, c, redistest.Options{})
	v := connect(t, s.addr("mac"))
	v.want("SET l1 v", "+OK\r\n")
	s.Stop("linux")
	if got := v.ask("GET l1"); !strings.HasPrefix(got, "-OWNEROFFLINE linux ") {
		t.Fatalf("it is answered %q while linux is away", got)
	}
	moved := serveAt(t, "127.0.0.1:0", c.Nodes["linux"], redistest.Options{})
	_, port, _ := net.SplitHostPort(moved.Addr().String())
	connect(t, s.addr("mac")).ask(
		fmt.Sprintf(`DHT HELLO '{"cluster":"three","node":"linux","to":"mac","tcp":"127.0.0.2:%s"}'`, port))
	needs.Until(t, "mac does not use the new address", func() bool { return v.ask("GET l1") == "$1\r\nv\r\n" })
}

// Where a node does not answer on one connection, nobody waits in vain on another one: all may lead to an address
// that it does not have any more.
func TestServer_DeadConnections(t *testing.T) {
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	relay := newRelay(t, serveAt(t, "127.0.0.1:0", c.Nodes["linux"], redistest.Options{}).Addr().String())
	mac := serveAt(t, "127.0.0.1:0", c.Nodes["mac"], redistest.Options{Timeout: 300 * time.Millisecond,
		Peers: map[string]string{"linux": relay.Addr().String()}})
	v := connect(t, mac.Addr().String())
	v.want("SET l1 v", "+OK\r\n")
	v.want("GET l1", "$1\r\nv\r\n")
	relay.dead.Store(relay.count.Load())
	v.ask("SET l1 w")
	v.want("GET l1", "$1\r\nv\r\n")
}

// relay leads to a node.
type relay struct {
	net.Listener
	count, dead atomic.Int64 // connections, and how many of the first do not carry anything any more
	wait        sync.WaitGroup
}

func newRelay(t *testing.T, to string) *relay {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	w := &relay{Listener: l}
	w.wait.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			there, err := net.Dial("tcp", to)
			if err != nil {
				t.Error(err)
				return
			}
			number := w.count.Add(1)
			w.wait.Go(func() { w.carry(there, conn, number) })
			w.wait.Go(func() { w.carry(conn, there, number) })
		}
	})
	t.Cleanup(func() { l.Close(); w.wait.Wait() })
	return w
}

func (w *relay) carry(to io.WriteCloser, from io.Reader, number int64) {
	defer to.Close()
	for room := make([]byte, 4096); ; {
		n, err := from.Read(room)
		if err != nil {
			return
		}
		if number > w.dead.Load() {
			_, _ = to.Write(room[:n])
		}
	}
}
