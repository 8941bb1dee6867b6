package host_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/events"
)

// TestNode_WrongPassword checks that a node keeps waiting for servers that reject its login, and logs the reason.
func TestNode_WrongPassword(t *testing.T) {
	t.Parallel()
	b, err := broker.Open(t.Context(), broker.Options{Name: "theirs", Listen: "127.0.0.1:0",
		Authenticate: func(broker.Credentials) (broker.Permissions, error) {
			return broker.Permissions{}, errors.New("wrong password")
		}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	config := hosttest.Config(events.Cluster{Name: "home", Epoch: 1, Copies: 1, Nodes: []events.Member{
		{Name: "linux", Rule: "otherwise"}}}, b.URL(), t.TempDir())
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var log strings.Builder
	_, err = host.Open(ctx, host.Options{Config: config, Node: config.Nodes[0],
		NATS: []nats.Option{nats.UserInfo("me", "secret")},
		Logger: slog.New(slog.NewTextHandler(writer(func(line []byte) {
			log.Write(line)
			if bytes.Contains(line, []byte("rejected this node's login")) {
				stop()
			}
		}), nil))})
	if text := log.String(); !errors.Is(err, context.Canceled) || !strings.Contains(text, "Authorization Violation") {
		t.Errorf("Open returned %v, want cancellation and a logged rejection:\n%s", err, text)
	}
	if strings.Contains(log.String(), "secret") {
		t.Errorf("the log contains the password:\n%s", &log)
	}
}

// TestNode_RouteIsLost checks that a write is not sent to an owner whose only route has just closed. It would time out,
// with an unknown outcome.
func TestNode_RouteIsLost(t *testing.T) {
	t.Parallel()
	config := routed(t)
	met, meet := context.WithCancel(t.Context())
	defer meet()
	lost, lose := context.WithCancel(t.Context())
	defer lose()
	linux, err := host.Open(t.Context(), host.Options{Config: config, Node: config.Nodes[0],
		Logger: slog.New(slog.NewTextHandler(writer(func(line []byte) {
			if bytes.Contains(line, []byte("the route to a peer is up")) {
				meet()
			} else if bytes.Contains(line, []byte("the route to a peer is lost")) {
				lose()
			}
		}), nil))})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { hosttest.Close(t, linux) })
	c, err := client.Connect(client.Options{Servers: []string{linux.NATSAddr()}, Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	mac := start(t, config, config.Nodes[1])
	<-met.Done()
	hosttest.Close(t, mac)
	<-lost.Done()
	if _, err := c.Put(t.Context(), []byte("m"), nil); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("put of a key of mac: got %v, want owner-offline", err)
	}
}

// writer is called with each line of a log.
type writer func(line []byte)

func (w writer) Write(line []byte) (int, error) {
	w(line)
	return len(line), nil
}
