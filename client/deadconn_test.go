package client_test

import (
	"net"
	"path/filepath"
	"testing"

	"dht/broker/network"
	"dht/client"
	"dht/client/cli/host"
	"dht/events"
	"dht/nodes/nodetest"
)

// A connection can die without an error: the node's process hangs and another has replaced it, or a middlebox has
// dropped the connection's state. The client must notice, and reconnect.

// proxiedListener reports the address of a proxy in front of it as its own.
type proxiedListener struct {
	net.Listener
	at net.Addr
}

func (e proxiedListener) Addr() net.Addr { return e.at }

func TestClient_RecoversFromDeadConnection(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newClusterWithTCP(t, example(1, 1))
	c.kill("linux")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	link := network.Open(t, l.Addr().String(), 0)
	at, err := net.ResolveTCPAddr("tcp", link.Addr())
	if err != nil {
		t.Fatal(err)
	}
	config := c.config("linux")
	self, err := config.Node("linux")
	if err != nil {
		t.Fatal(err)
	}
	self.Data = filepath.Join(c.dir, "linux")
	c.hosts.Start(host.Options{Config: config, Node: self, TCP: proxiedListener{l, at}})
	c.awaitRoutes(c.up["linux"])
	cl := c.client(func(o *client.Options) { o.Timeout = client.DefaultTimeout })
	c.awaitReady(cl)
	cutLink(c, cl, link, c.keyOf("linux", 1))
}

func TestTCP_RecoversFromDeadConnection(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newOverTCP(t, nodetest.Three(1, 1))
	link := network.Open(t, c.peers["mac"], 0)
	cl, err := client.ConnectTCP(t.Context(), link.Addr(), client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cl.Close() })
	cutLink(&cluster{t: t}, cl, link, "m1")
}

// cutLink cuts the link to a key's owner while a client uses it.
func cutLink(c *cluster, cl *client.Client, link *network.Link, key string) {
	c.t.Helper()
	put := func() error { _, err := cl.Put(c.t.Context(), []byte(key), nil); return err }
	c.until(func() bool { return put() == nil }, "the node is not found")
	c.until(func() bool {
		link.Cut()
		return events.CodeOf(put()) == events.ErrUnknown
	}, "the client does not use the link")
	c.until(func() bool { return put() == nil }, "the client does not find the node again")
}
