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

// A connection may lead nowhere without a word: the node's process stands still, and another one has become the node,
// or whatever is on the link has forgotten the connection. A client notices, and finds the node again.

// elsewhere says that it listens where a link to it begins.
type elsewhere struct {
	net.Listener
	at net.Addr
}

func (e elsewhere) Addr() net.Addr { return e.at }

func TestClient_ConnectionLeadsNowhere(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := newClusterOver(t, example(1, 1))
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
	self.Data = filepath.Join(c.folder, "linux")
	c.hosts.Start(host.Options{Config: config, Node: self, TCP: elsewhere{l, at}})
	c.joined(c.up["linux"])
	cl := c.client(func(o *client.Options) { o.Timeout = client.DefaultTimeout })
	c.eachUp(cl)
	cutLink(c, cl, link, c.keyOf("linux", 1))
}

func TestTCP_ConnectionLeadsNowhere(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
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
