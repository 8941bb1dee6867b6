package client_test

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/broker/network"
	"dht/client"
)

// via returns options that connect to the first of servers, and under which an idle connection never times out.
func via(servers ...string) func(*client.Options) {
	return func(o *client.Options) {
		o.Servers, o.Timeout = servers, 0
		o.NATS = []nats.Option{nats.DontRandomize(), nats.IgnoreDiscoveredServers(), client.Pings(time.Hour, 2)}
	}
}

func (c *cluster) linkTo(node string) *network.Link {
	return network.Open(c.t, strings.TrimPrefix(c.up[node].NATSAddr(), "nats://"), 0)
}

func TestFailover_UnresponsiveServer(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for heartbeats")
	}
	t.Parallel()
	c := newCluster(t, example(1, 3))
	link := c.linkTo("linux")
	servers := via(link.Addr(), c.up["mac"].NATSAddr())
	idle, noBeats := c.client(servers), c.client(servers, func(o *client.Options) { o.NoBeats = true })
	c.awaitReady(idle)
	c.put(noBeats, "k", "v")
	link.Freeze()
	c.until(func() bool {
		_, err := noBeats.Get(t.Context(), []byte("k"))
		return err == nil
	}, "a client without heartbeats stays with an unresponsive server")
	c.until(func() bool { return "nats://"+idle.ServerAddr() == c.up["mac"].NATSAddr() },
		"an idle client stays with an unresponsive server")
	if got := c.get(idle, "k"); got != "v" {
		t.Errorf("got %q, want v", got)
	}
}

// The first server loses its nodes but still answers the client. An identical cluster runs on the second server.
func TestFailover_ServerWithoutNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for heartbeats")
	}
	t.Parallel()
	var addrs []string
	for _, name := range []string{"first", "second"} {
		b, err := broker.Open(t.Context(), broker.Options{Name: name, Listen: "127.0.0.1:0"})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { b.Close() })
		addrs = append(addrs, strings.TrimPrefix(b.URL(), "nats://"))
	}
	link := network.Open(t, addrs[0], 0)
	lost := newClusterOn(t, example(1, 3), "nats://"+link.Addr())
	c := newClusterOn(t, example(1, 3), "nats://"+addrs[1])
	cl := c.client(via(addrs...))
	lost.awaitReady(cl)
	link.Close()
	c.until(func() bool { return cl.ServerAddr() == addrs[1] }, "the client stays with a server that reaches no node")
	c.awaitReady(cl)
}

func TestFailover_TCPOutlivesTheOnlyServer(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for heartbeats")
	}
	t.Parallel()
	c := newClusterWithTCP(t, example(1, 3))
	link := c.linkTo("linux")
	cl := c.client(via(link.Addr()))
	c.awaitReady(cl)
	c.until(cl.HasTCP, "the client does not connect over TCP")
	link.Freeze()
	c.until(cl.LacksHeartbeats, "heartbeats still arrive")
	if _, err := cl.Get(t.Context(), []byte("k"), client.AllAnswers()); err == nil { // invalidates the map
		t.Fatal("a broadcast succeeded without a server")
	}
	for node := range c.up {
		cl.MarkDown(node)
	}
	c.put(cl, "k", "v")
	if got := c.get(cl, "k"); got != "v" {
		t.Errorf("got %q, want v", got)
	}

	cl.MarkPinged()
	for node := range c.up {
		cl.MarkDown(node)
	}
	c.put(cl, "k", "while the links are measured")
}
