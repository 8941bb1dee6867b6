package broker_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/nodes/nodetest/needs"
)

// open starts a server on a free port and stops it when the test ends.
func open(t *testing.T, o broker.Options) *broker.Broker {
	t.Helper()
	o.Listen = "127.0.0.1:0"
	b, err := broker.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return b
}

func connect(t *testing.T, b *broker.Broker, opts ...nats.Option) *nats.Conn {
	t.Helper()
	nc, err := nats.Connect(b.URL(), opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	return nc
}

func TestOpen_FailsAtOnceIfAddressIsInUse(t *testing.T) {
	first := open(t, broker.Options{Name: "first"})
	taken := strings.TrimPrefix(first.URL(), "nats://")
	for name, o := range map[string]broker.Options{
		"client": {Name: "second", Listen: taken},
		"route":  {Name: "second", Listen: "127.0.0.1:0", Cluster: "c", Route: taken},
	} {
		b, err := broker.Open(t.Context(), o)
		if err == nil {
			b.Close()
		}
		if errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s port in use: Open waited for its timeout", name)
		}
		if err == nil || !strings.Contains(err.Error(), "address already in use") || !strings.Contains(err.Error(), "second") {
			t.Errorf("%s port in use: got %v, want an error that names the server and the cause", name, err)
		}
	}
}

func TestOpen_BadAddress(t *testing.T) {
	for _, addr := range []string{"4222", "127.0.0.1:x", "127.0.0.1:70000"} {
		if b, err := broker.Open(t.Context(), broker.Options{Name: "x", Listen: addr}); err == nil {
			b.Close()
			t.Errorf("Open accepted the address %q, want an error", addr)
		}
	}
}

func TestClose_IsIdempotent(t *testing.T) {
	b := open(t, broker.Options{Name: "x"})
	for range 2 {
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// Every server reaches every other one, although each is configured only with routes to those started before it.
func TestRoutes_FullMesh(t *testing.T) {
	brokers := cluster(t, 3)
	for i, from := range brokers {
		for j, to := range brokers {
			awaitRoundTrip(t, from, to, fmt.Sprintf("x.%d.%d", i, j))
		}
	}
}

func TestRoutes_SurviveTheLossOfOneServer(t *testing.T) {
	brokers := cluster(t, 3)
	brokers[0].Close()
	awaitRoundTrip(t, brokers[1], brokers[2], "x")
	awaitRoundTrip(t, brokers[2], brokers[1], "y")
}

// cluster starts n servers, each with routes to the earlier ones.
func cluster(t *testing.T, n int) (brokers []*broker.Broker) {
	t.Helper()
	var routes []string
	for i := range n {
		b := open(t, broker.Options{Name: fmt.Sprint("s", i), Cluster: "c", Route: "127.0.0.1:0", Routes: routes})
		brokers = append(brokers, b)
		routes = append(routes, b.RouteAddr().String())
	}
	return brokers
}

// awaitRoundTrip waits until a request sent through one server is answered by a subscriber of the other.
func awaitRoundTrip(t *testing.T, from, to *broker.Broker, subject string) {
	t.Helper()
	sub, err := connect(t, to, to.InProcess()).Subscribe(subject, func(m *nats.Msg) { m.Respond([]byte("pong")) })
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Unsubscribe()
	nc := connect(t, from)
	ctx, cancel := context.WithTimeout(t.Context(), needs.Patience)
	defer cancel()
	for {
		reply, err := nc.RequestWithContext(ctx, subject, nil)
		if err == nil && string(reply.Data) == "pong" {
			return
		}
		if ctx.Err() != nil {
			t.Fatalf("no reply on %s from the other server: %v", subject, err)
		}
	}
}

// The routes of a server may include its own address.
func TestRoutes_ToItself(t *testing.T) {
	first, second := needs.Addr(t), needs.Addr(t)
	a := open(t, broker.Options{Name: "a", Cluster: "c", Route: first, Routes: []string{first, second}})
	b := open(t, broker.Options{Name: "b", Cluster: "c", Route: second, Routes: []string{first, second}})
	for _, s := range []*broker.Broker{a, b} {
		awaitJoined(t, s)
	}
	if got := append(a.Joined(), b.Joined()...); !slices.Equal(got, []string{"b", "a"}) {
		t.Errorf("Joined() of a and b = %v, want [b a]", got)
	}
}

// Connecting is true while a peer has accepted the connection but has not joined yet.
func TestBroker_Connecting(t *testing.T) {
	t.Parallel()
	slow, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer slow.Close()
	own, absent := needs.Addr(t), needs.Addr(t)
	a := open(t, broker.Options{Name: "a", Cluster: "c", Route: own, Routes: []string{own, absent}})
	needs.Until(t, "waiting until its only attempt has failed", func() bool { return !a.Connecting() })
	b := open(t, broker.Options{Name: "b", Cluster: "c", Routes: []string{absent, slow.Addr().String()}})
	needs.Until(t, "waiting until one attempt has failed", func() bool { return b.Refused(absent) })
	if !b.Connecting() {
		t.Error("Connecting() = false while a handshake is pending, want true")
	}
	open(t, broker.Options{Name: "c", Cluster: "c", Routes: []string{b.RouteAddr().String()}})
	needs.Until(t, "waiting until another server has joined", func() bool { return !b.Connecting() })
}

// Redial dials at once, even if no retry is due.
func TestBroker_Redial(t *testing.T) {
	t.Parallel()
	unresponsive, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer unresponsive.Close()
	addr := unresponsive.Addr().String()
	b := open(t, broker.Options{Name: "b", Cluster: "c", Routes: []string{addr}})
	for range 3 {
		// The server's own retry comes later.
		_ = unresponsive.(*net.TCPListener).SetDeadline(time.Now().Add(20 * time.Second))
		conn, err := unresponsive.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if err := b.Redial(addr); err != nil {
			t.Fatal(err)
		}
	}
}

func TestClose_BlockedWrite(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	b := open(t, broker.Options{Name: "a"})
	if err := b.TolerateBlockedWrites(); err != nil {
		t.Fatal(err)
	}
	subscribeAndStall(t, b, "big")
	nc := connect(t, b, nats.NoReconnect())
	for range 12 { // more than the socket buffers hold
		if err := nc.Publish("big", make([]byte, 1<<20)); err != nil {
			t.Fatal(err)
		}
	}
	if err := nc.Flush(); err != nil {
		t.Fatal(err)
	}
	b.Close()
	if err := nc.Flush(); err == nil {
		t.Error("the server still responds after Close")
	}
}
