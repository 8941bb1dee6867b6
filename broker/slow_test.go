package broker_test

import (
	"crypto/rand"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/broker/network"
	"dht/nodes/nodetest/needs"
)

const mb = 1_000_000

// transfer publishes count messages of 1 MB on one server, and waits until a client of the other has received them.
func transfer(t *testing.T, from, to *broker.Broker, count int) {
	t.Helper()
	sub, err := connect(t, to, to.InProcess()).SubscribeSync("large")
	if err == nil {
		err = sub.SetPendingLimits(-1, -1)
	}
	if err != nil {
		t.Fatal(err)
	}
	needs.Until(t, "waiting until the subscription has reached the other server",
		func() bool { return from.Interest("large") })
	nc := connect(t, from, from.InProcess())
	message := make([]byte, mb)
	for range count {
		_, _ = rand.Read(message) // random data cannot be compressed
		if err := nc.Publish("large", message); err != nil {
			t.Fatal(err)
		}
	}
	for i := range count {
		if _, err := sub.NextMsg(needs.Patience); err != nil {
			t.Fatalf("message %d of %d: %v", i, count, err)
		}
	}
}

// Messages queued for a slow link are delivered, whether it leads to a server, a leaf or clients.
func TestSlowLinks(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	files := certificates(t)
	t.Run("route", func(t *testing.T) {
		t.Parallel()
		a := open(t, broker.Options{Name: "a", Cluster: "c", Nodes: files.Nodes()})
		link := network.Open(t, a.RouteAddr().String(), 3*mb)
		b := open(t, broker.Options{Name: "b", Cluster: "c", Nodes: files.Nodes(), Routes: []string{link.Addr()}})
		transfer(t, a, b, 45)
	})
	t.Run("leaf", func(t *testing.T) {
		t.Parallel()
		addr := needs.Addr(t)
		hub := open(t, broker.Options{Name: "hub", Hub: addr, Nodes: files.Nodes()})
		link := network.Open(t, addr, 3*mb)
		leaf := open(t, broker.Options{Name: "leaf", Hubs: []string{link.Addr()}, Nodes: files.Nodes()})
		transfer(t, hub, leaf, 30)
	})
	t.Run("clients", func(t *testing.T) {
		t.Parallel()
		b := open(t, broker.Options{Name: "large", TLS: files.Site()})
		node, err := nats.Connect("", b.InProcess())
		if err != nil {
			t.Fatal(err)
		}
		defer node.Close()
		if _, err := node.Subscribe("get", func(m *nats.Msg) { _ = m.Respond(make([]byte, mb)) }); err != nil {
			t.Fatal(err)
		}
		if err := node.Flush(); err != nil {
			t.Fatal(err)
		}
		link := network.Open(t, b.URL()[strings.LastIndex(b.URL(), "/")+1:], 5*mb)
		var clients sync.WaitGroup
		defer clients.Wait()
		for range 3 { // their combined backlog exceeds the limit for one client
			client, err := nats.Connect("nats://"+link.Addr(), nats.Secure(files.Client()), nats.NoReconnect())
			if err != nil {
				t.Fatal(err)
			}
			clients.Go(func() {
				defer client.Close()
				if err := requestAll(client, 40); err != nil {
					t.Error(err)
				}
			})
		}
	})
}

// A route that carried traffic every second and then stops is closed soon, and the servers reconnect.
func TestRoutes_Hung(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	a := open(t, broker.Options{Name: "a", Cluster: "c"})
	link := network.Open(t, a.RouteAddr().String(), 0)
	b := open(t, broker.Options{Name: "b", Cluster: "c", Routes: []string{link.Addr()}})
	var received atomic.Int64
	for _, s := range []*broker.Broker{a, b} {
		if err := s.TolerateUnansweredPings(); err != nil {
			t.Fatal(err)
		}
		nc := connect(t, s, s.InProcess())
		if _, err := nc.Subscribe("beat", func(*nats.Msg) { received.Add(1) }); err != nil {
			t.Fatal(err)
		}
		ticker, stop := time.NewTicker(200*time.Millisecond), make(chan struct{})
		t.Cleanup(func() { close(stop) })
		go func() {
			for {
				select {
				case <-ticker.C:
					_ = nc.Publish("beat", nil)
				case <-stop:
					return
				}
			}
		}()
	}
	needs.Until(t, "waiting until heartbeats have been exchanged for several seconds",
		func() bool { return received.Load() > 4*5*8 })
	link.Cut()
	needs.Until(t, "waiting until the route is closed",
		func() bool { return len(a.Joined()) == 0 || len(b.Joined()) == 0 })
	transfer(t, a, b, 1)
}
