package client_test

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/broker/network"
	"dht/client"
	"dht/nodes/nodetest/needs"
)

// TestPings checks that a connection stays open while data arrives, however late the pongs are, and times out when the
// data stops.
func TestPings(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	b, err := broker.Open(t.Context(), broker.Options{Name: "far", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	link := network.Open(t, strings.TrimPrefix(b.URL(), "nats://"), 3_000_000)
	lost := make(chan error, 1)
	conn, err := nats.Connect(link.Addr(), client.Pings(500*time.Millisecond, 2), nats.ReconnectWait(time.Millisecond),
		nats.DisconnectErrHandler(func(_ *nats.Conn, err error) { lost <- err }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	sub, err := conn.SubscribeSync("large")
	if err == nil {
		err = conn.Flush()
	}
	if err != nil {
		t.Fatal(err)
	}
	from, err := nats.Connect("", b.InProcess())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(from.Close)
	const many = 12
	message := make([]byte, 1_000_000)
	_, _ = rand.Read(message)
	for range many {
		if err := from.Publish("large", message); err != nil {
			t.Fatal(err)
		}
	}
	for i := range many {
		if _, err := sub.NextMsg(needs.Patience); err != nil {
			t.Fatalf("message %d of %d: %v", i, many, err)
		}
	}
	select {
	case err := <-lost:
		t.Fatalf("the connection was lost: %v", err)
	default:
	}
	link.Cut()
	select {
	case err := <-lost:
		if err == nil || !strings.Contains(err.Error(), "timeout") {
			t.Errorf("disconnected with %v, want a timeout", err)
		}
	case <-time.After(needs.Patience):
		t.Error("the dead connection was not detected")
	}
}
