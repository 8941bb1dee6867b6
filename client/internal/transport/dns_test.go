package transport

import (
	"context"
	"errors"
	"io"
	"net"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/nodes/nodetest/needs"
)

func TestDialNATS_ReconnectsWithoutDNS(t *testing.T) {
	b, err := broker.Open(t.Context(), broker.Options{Name: "test", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	server, err := url.Parse(b.URL())
	if err != nil {
		t.Fatal(err)
	}

	var dead atomic.Bool
	useResolver := func(o *nats.Options) error {
		o.CustomDialer.(*idleDialer).hosts.Resolver = needs.Resolver(func() []string {
			if dead.Load() {
				return nil
			}
			return []string{"127.0.0.1"}
		})
		return nil
	}
	conn, err := DialNATS(t.Context(), []string{net.JoinHostPort("bus.test.", server.Port())},
		[]nats.Option{useResolver, nats.IgnoreDiscoveredServers()}, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	dead.Store(true)
	if err := conn.ForceReconnect(); err != nil {
		t.Fatal(err)
	}
	needs.Until(t, "the client has not reconnected", func() bool {
		return conn.Stats().Reconnects > 0 && conn.IsConnected()
	})
}

func TestDialNATS_HandshakeEndsWithContext(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer l.Close()

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	serving.Go(func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, "INFO {}\r\n")
		_, _ = conn.Read(make([]byte, 1))
		cancel()
		_, _ = io.Copy(io.Discard, conn)
	})

	patient := []nats.Option{nats.Timeout(time.Hour), Pings(time.Hour, 2)}
	if _, err := DialNATS(ctx, []string{l.Addr().String()}, patient, 0); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v; want the error of the context", err)
	}
}
