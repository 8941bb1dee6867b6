package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"dht/broker/network"
	"dht/client"
	"dht/client/cli/host/hosttest"
	"dht/client/monitor"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// guarded starts a server without nodes, and returns the options to connect as the user "me", with permissions p.
func guarded(t *testing.T, p *server.Permissions) client.Options {
	t.Helper()
	s, err := server.NewServer(&server.Options{ServerName: "guarded", Host: "127.0.0.1", Port: server.RANDOM_PORT, NoSigs: true, NoLog: true,
		Users: []*server.User{{Username: "node", Password: "secret"}, {Username: "me", Password: "secret", Permissions: p}}})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(needs.Patience) {
		t.Fatal("the server does not start")
	}
	return client.Options{Servers: []string{s.ClientURL()}, NATS: []nats.Option{nats.UserInfo("me", "secret")}, Timeout: time.Minute}
}

// TestClient_NamesTheMissingPermission denies one permission at a time. Each operation that needs it fails at once, and
// names it.
func TestClient_NamesTheMissingPermission(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	put := func(ctx context.Context, c *client.Client, _ *nats.Conn) error {
		_, err := c.Put(ctx, []byte("k"), []byte("v"))
		return err
	}
	status := func(ctx context.Context, c *client.Client, _ *nats.Conn) error {
		_, err := c.Status(ctx)
		return err
	}
	watch := func(ctx context.Context, c *client.Client, _ *nats.Conn) error {
		_, err := c.Watch(ctx, nil)
		return err
	}
	keys := func(ctx context.Context, c *client.Client, _ *nats.Conn) error {
		for _, err := range c.Keys(ctx, "", nil) {
			return err
		}
		return nil
	}
	scatter := func(ctx context.Context, c *client.Client, _ *nats.Conn) error {
		_, err := c.Scatter(ctx, 5, func() {})
		return err
	}
	explain := func(ctx context.Context, c *client.Client, _ *nats.Conn) error {
		e, err := c.Explain(ctx, []byte("k"))
		if len(e.Answers) != 1 || e.Answers[0].Error != err.Error() {
			return fmt.Errorf("the nodes answer %+v", e.Answers)
		}
		return err
	}
	runMonitor := func(ctx context.Context, _ *client.Client, conn *nats.Conn) error {
		f, err := monitor.NewFilter(events.NewSubjects(""), "")
		if err != nil {
			return err
		}
		return monitor.Watch(ctx, conn, f, 0, func(monitor.Line) error { return nil })
	}
	for _, tt := range []struct {
		name     string
		pub, sub []string // denied subjects
		do       func(context.Context, *client.Client, *nats.Conn) error
		want     string
	}{
		{"put", []string{"dht.put"}, nil, put, "publish to dht.put"},
		{"put, without the map", []string{"dht.info"}, nil, put, "publish to dht.info"},
		{"put, without answers", nil, []string{"_INBOX.>"}, put, "subscribe to _INBOX."},
		{"status", []string{"dht.info"}, nil, status, "publish to dht.info"},
		{"status, without answers", nil, []string{"_INBOX.>"}, status, "subscribe to _INBOX."},
		{"keys", []string{"dht.node.>", "dht.keys"}, nil, keys, "publish to dht."},
		{"scatter", []string{"dht.put"}, nil, scatter, "publish to dht.put"},
		{"explain", []string{"dht.get"}, nil, explain, "publish to dht.get"},
		{"watch", nil, []string{"dht.event.>"}, watch, "subscribe to dht.event.>"},
		{"monitor, without events", nil, []string{"dht.event.>"}, runMonitor, "subscribe to dht.event."},
		{"monitor, without watching", []string{"dht.watch"}, nil, runMonitor, "publish to dht.watch"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			o := guarded(t, &server.Permissions{Publish: &server.SubjectPermission{Allow: []string{">"}, Deny: tt.pub},
				Subscribe: &server.SubjectPermission{Allow: []string{">"}, Deny: tt.sub}})
			hosttest.Cluster(t, oneNodeMap(), o.Servers[0], nats.UserInfo("node", "secret"))
			o.Route = client.RouteBroadcast
			o.Timeout = time.Hour // the refusal must not wait for it
			c, err := client.Connect(o)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			conn, err := client.Dial(o)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			ctx, cancel := context.WithTimeout(t.Context(), needs.Patience)
			defer cancel()
			if err := tt.do(ctx, c, conn); !errors.Is(err, events.ErrPermission) || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want a refusal to %s", err, tt.want)
			}
			if ctx.Err() != nil {
				t.Error("it did not fail before the timeout")
			}
		})
	}
}

func TestDial_WrongPasswordIsRefused(t *testing.T) {
	o := guarded(t, nil)
	o.NATS = []nats.Option{nats.UserInfo("me", "hunter2")}
	if conn, err := client.Dial(o); !errors.Is(err, events.ErrPermission) || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("dial: %v, %v; want a permission error without the password", conn, err)
	}
	for port := range 9 { // closed ports
		o.Servers = append(o.Servers, fmt.Sprintf("nats://127.0.0.1:%d", port+1))
	}
	for range 5 {
		if conn, err := client.Dial(o); !errors.Is(err, events.ErrPermission) {
			t.Errorf("with servers that are down: %v, %v", conn, err)
		}
	}
}

// Over a slow link, the client retries before the server's permission error arrives. It must still report that error.
func TestClient_RefusalOverASlowLink(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	o := guarded(t, &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"dht.info"}}})
	o.Servers[0] = network.Open(t, strings.TrimPrefix(o.Servers[0], "nats://"), 700).Addr()
	o.Timeout = needs.Patience
	c, err := client.Connect(o)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Map(t.Context()); !errors.Is(err, events.ErrPermission) {
		t.Errorf("got %v, want a permission error", err)
	}
}
