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

// arrive publishes so many messages of 1 MB at one server, and waits until a client of another one has them all.
func arrive(t *testing.T, from, to *broker.Broker, many int) {
	t.Helper()
	sub, err := connect(t, to, to.InProcess()).SubscribeSync("large")
	if err == nil {
		err = sub.SetPendingLimits(-1, -1)
	}
	if err != nil {
		t.Fatal(err)
	}
	needs.Until(t, "the other server knows who listens", func() bool { return from.Interest("large") })
	nc := connect(t, from, from.InProcess())
	message := make([]byte, mb)
	for range many {
		_, _ = rand.Read(message) // what repeats itself may be packed
		if err := nc.Publish("large", message); err != nil {
			t.Fatal(err)
		}
	}
	for i := range many {
		if _, err := sub.NextMsg(30 * time.Second); err != nil {
			t.Fatalf("message %d of %d: %v", i, many, err)
		}
	}
}

// TestSlowLinks: what waits for a slow link arrives, whoever is at its other end.
func TestSlowLinks(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	files := certificates(t)
	t.Run("route", func(t *testing.T) {
		t.Parallel()
		a := open(t, broker.Options{Name: "a", Cluster: "c", Nodes: files.Nodes()})
		link := network.Open(t, a.RouteAddr().String(), 3*mb)
		b := open(t, broker.Options{Name: "b", Cluster: "c", Nodes: files.Nodes(), Routes: []string{link.Addr()}})
		arrive(t, a, b, 45)
	})
	t.Run("leaf", func(t *testing.T) {
		t.Parallel()
		addr := needs.Addr(t)
		hub := open(t, broker.Options{Name: "hub", Hub: addr, Nodes: files.Nodes()})
		link := network.Open(t, addr, 3*mb)
		leaf := open(t, broker.Options{Name: "leaf", Hubs: []string{link.Addr()}, Nodes: files.Nodes()})
		arrive(t, hub, leaf, 30)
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
		var askers sync.WaitGroup
		defer askers.Wait()
		for range 3 { // more waits for them together than may wait for one
			asker, err := nats.Connect("nats://"+link.Addr(), nats.Secure(files.Client()), nats.NoReconnect())
			if err != nil {
				t.Fatal(err)
			}
			askers.Go(func() {
				defer asker.Close()
				if err := askAtOnce(asker, 40); err != nil {
					t.Error(err)
				}
			})
		}
	})
}

// TestRoutes_Hung: a route on which something has come each second, and nothing does any more, is given up soon, and the
// servers join anew.
func TestRoutes_Hung(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	a := open(t, broker.Options{Name: "a", Cluster: "c"})
	link := network.Open(t, a.RouteAddr().String(), 0)
	b := open(t, broker.Options{Name: "b", Cluster: "c", Routes: []string{link.Addr()}})
	var heard atomic.Int64
	for _, s := range []*broker.Broker{a, b} {
		if err := s.TolerateUnansweredPings(); err != nil {
			t.Fatal(err)
		}
		nc := connect(t, s, s.InProcess())
		if _, err := nc.Subscribe("beat", func(*nats.Msg) { heard.Add(1) }); err != nil {
			t.Fatal(err)
		}
		beat, stop := time.NewTicker(200*time.Millisecond), make(chan struct{})
		t.Cleanup(func() { close(stop) })
		go func() {
			for {
				select {
				case <-beat.C:
					_ = nc.Publish("beat", nil)
				case <-stop:
					return
				}
			}
		}()
	}
	needs.Until(t, "they have heard each other for long", func() bool { return heard.Load() > 4*5*8 })
	link.Cut()
	needs.Until(t, "the route is given up", func() bool { return len(a.Joined()) == 0 || len(b.Joined()) == 0 })
	arrive(t, a, b, 1)
}
