package host_test

import (
	"errors"
	"io"
	"os"
	"slices"
	"testing"
	"time"

	"dht/client"
	"dht/client/cli/host/hosttest"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// A leaf's link dies, and messages are lost in both directions. Only the leaf disconnects its subscriber.
func TestSubscribe_OnlyTheAbsentNodeDisconnects(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	link := newRadio(t)
	config := hosttest.Config(events.Cluster{Name: "home", Epoch: 1, Copies: 1, Nodes: []events.Member{
		{Name: "linux", Rule: "otherwise"}, {Name: "phone", Rule: "nothing"}}}, "", t.TempDir())
	config.Nodes[0].Route = needs.Addr(t)
	config.Nodes[0].Hub = link.hub
	config.Nodes[1].Leaf = true
	config.Nodes[1].Bus = ""
	for i := range config.Nodes {
		config.Nodes[i].TCP = needs.Addr(t)
	}

	viaLink := *config
	viaLink.Nodes = slices.Clone(config.Nodes)
	viaLink.Nodes[0].Hub = link.listener.Addr().String()
	linux, phone := start(t, config, config.Nodes[0]), start(t, &viaLink, config.Nodes[1])
	c, err := client.Connect(client.Options{Servers: []string{linux.NATSAddr()}, Timeout: needs.Patience})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	needs.Until(t, "the leaf does not connect", func() bool { return answers(t, c, "phone") })

	absent, bystander, aware := dialRedis(t, phone), dialRedis(t, linux), dialRedis(t, linux)
	absent.do("SUBSCRIBE down")
	bystander.do("SUBSCRIBE up")
	aware.do("SUBSCRIBE __dht__:behind")

	link.cut()
	onLinux, onPhone := dialRedis(t, linux), dialRedis(t, phone)
	onPhone.do("PUBLISH up lost")
	needs.Until(t, "the leaf's subscriber stays connected", func() bool {
		onLinux.do("PUBLISH down text")
		_ = absent.conn.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		_, err := io.Copy(io.Discard, absent.in)
		return !errors.Is(err, os.ErrDeadlineExceeded)
	})

	needs.Until(t, "the leaf does not reconnect", func() bool { return answers(t, c, "phone") })
	onPhone.do("PUBLISH up after")
	for aware.read() != "message __dht__:behind published messages were lost on the way from another node" {
		// Skip the notices of the change feed.
	}
	bystander.want("message up after")
	if got := bystander.do("PING"); got != "PONG" {
		t.Errorf("the bystander got %q, want PONG", got)
	}
}
