package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// keyMethod calls a method with a key or prefix, and returns the bytes that the caller gets.
type keyMethod struct {
	name   string
	writes bool
	call   func(context.Context, *client.Client, []byte) ([][]byte, error)
}

var keyMethods = []keyMethod{
	{"Get", false, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		return ofResult(c.Get(ctx, key))
	}},
	{"Get with AllAnswers", false, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		return ofResult(c.Get(ctx, key, client.AllAnswers()))
	}},
	{"GetMany", false, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		return ofEach(c.GetMany(ctx, [][]byte{key, key, key}))
	}},
	{"List", false, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		return ofSeq(c.List(ctx, key), func(k client.Key) [][]byte { return [][]byte{k.Key} })
	}},
	{"Keys", false, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		return ofSeq(c.Keys(ctx, "", key), func(k client.Key) [][]byte { return [][]byte{k.Key} })
	}},
	{"Page", false, func(ctx context.Context, c *client.Client, key []byte) (all [][]byte, _ error) {
		page, err := c.Page(ctx, client.Listing{Prefix: key})
		for _, k := range page.Keys {
			all = append(all, k.Key)
		}
		return all, err
	}},
	{"Dump", false, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		return ofSeq(c.Dump(ctx, "", key), func(item client.Item) [][]byte { return [][]byte{item.Key, item.Value} })
	}},
	{"Mirror", false, func(ctx context.Context, c *client.Client, key []byte) (all [][]byte, _ error) {
		m, err := c.Mirror(ctx, key)
		if err != nil {
			return nil, err
		}
		defer m.Close()
		for key, value := range m.All() {
			again, _ := m.Get(key)
			all = append(all, key, value, append(again, '!'))
		}
		return all, nil
	}},
	{"Put", true, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		return ofResult(c.Put(ctx, key, []byte("1")))
	}},
	{"Add", true, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		_, r, err := c.Add(ctx, key, 1)
		return ofResult(r, err)
	}},
	{"Delete", true, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		return ofResult(c.Delete(ctx, key))
	}},
	{"Create", true, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		return ofResult(c.Create(ctx, key, nil))
	}},
	{"PutMany", true, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		return ofEach(c.PutMany(ctx, []client.Item{{Key: key}}))
	}},
	{"DeleteMany", true, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		return ofEach(c.DeleteMany(ctx, [][]byte{key}))
	}},
	{"Load", true, func(ctx context.Context, c *client.Client, key []byte) ([][]byte, error) {
		_, err := c.Load(ctx, func(yield func(client.Item, error) bool) { yield(client.Item{Key: key}, nil) }, func() {})
		return nil, err
	}},
}

func ofResult(r client.Result, err error) ([][]byte, error) { return [][]byte{r.Value}, err }

func ofEach(results []client.Each) (all [][]byte, err error) {
	for _, r := range results {
		all = append(all, r.Value)
		err = errors.Join(err, r.Err)
	}
	return all, err
}

func ofSeq[T any](seq iter.Seq2[T, error], bytesOf func(T) [][]byte) (all [][]byte, err error) {
	for element, failure := range seq {
		all = append(all, bytesOf(element)...)
		err = errors.Join(err, failure)
	}
	return all, err
}

// conventionRoutes returns a way to connect for each route to a node behind m. The clients do not time out by
// themselves.
func conventionRoutes(t *testing.T, m *muter) map[string]func(*testing.T) (*client.Client, error) {
	config := hosttest.Config(events.Cluster{Name: "solo", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "solo", Rule: "otherwise"}}}, "", t.TempDir())
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	proxied := proxiedListener{listener, m.proxy(t, listener.Addr().String())}
	tcp := proxied.Addr().String()
	config.Nodes[0].TCP = tcp

	nodes := hosttest.New(t)
	nodes.Start(host.Options{Config: config, Node: config.Nodes[0], TCP: proxied})
	nodes.AwaitFilled()
	url := "nats://" + m.proxy(t, strings.TrimPrefix(nodes.Nodes["solo"].NATSAddr(), "nats://")).String()

	connect := func(o client.Options) func(*testing.T) (*client.Client, error) {
		o.Servers = []string{url}
		o.Timeout = time.Hour
		return func(*testing.T) (*client.Client, error) { return client.Connect(o) }
	}
	return map[string]func(*testing.T) (*client.Client, error){
		"auto":      connect(client.Options{}),
		"addressed": connect(client.Options{Route: client.RouteAddressed}),
		"broadcast": connect(client.Options{Route: client.RouteBroadcast}),
		"TCP": func(t *testing.T) (*client.Client, error) {
			return client.ConnectTCP(t.Context(), tcp, client.Options{Timeout: time.Hour})
		},
		"the caller's connection": func(t *testing.T) (*client.Client, error) {
			conn, err := nats.Connect(url, nats.Timeout(needs.Patience))
			if err != nil {
				return nil, err
			}
			t.Cleanup(conn.Close)
			return connect(client.Options{Conn: conn})(t)
		},
		"shared": func(t *testing.T) (*client.Client, error) {
			owner, err := connect(client.Options{})(t)
			if err != nil {
				return nil, err
			}
			t.Cleanup(func() { owner.Close() })
			return owner.Share(client.Options{Timeout: time.Hour}), nil
		},
	}
}

// The methods for keys keep the conventions of the standard library, on every route.
func TestClient_Conventions(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	m := new(muter)
	for route, connect := range conventionRoutes(t, m) {
		for _, method := range keyMethods {
			if route == "TCP" && method.name == "Mirror" { // it needs the bus
				continue
			}

			t.Run(route+"/"+method.name, func(t *testing.T) {
				t.Parallel()
				v := conventions{t, m, method, func() *client.Client { return warmClient(t, route, connect) }}
				v.checkAppend()
				v.checkClose()
				v.checkCancel()
				v.checkDeadline()
			})
		}
	}
}

// warmClient returns a client that has the map, and a TCP connection if it is to use one.
func warmClient(t *testing.T, route string, connect func(*testing.T) (*client.Client, error)) *client.Client {
	c, err := connect(t)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })

	needs.Until(t, "the client is connected", func() bool {
		_, err := c.Get(t.Context(), []byte("absent"))
		usesTCP := route == "auto" || route == "shared"
		return errors.Is(err, events.ErrNotFound) && (!usesTCP || c.HasTCPTo("solo"))
	})
	return c
}

// conventions checks one method on one route.
type conventions struct {
	t       *testing.T
	muter   *muter
	method  keyMethod
	connect func() *client.Client
}

func (v conventions) checkAppend() {
	c := v.connect()
	prefix := []byte(v.t.Name() + "/")
	for _, suffix := range []string{"", "a", "b"} {
		if _, err := c.Put(v.t.Context(), fmt.Append(nil, string(prefix), suffix), []byte("12345")); err != nil {
			v.t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(v.t.Context(), time.Hour) // a distant deadline causes no error
	defer cancel()
	got, err := v.method.call(ctx, c, prefix)
	if err != nil && !errors.Is(err, events.ErrConditionFailed) {
		v.t.Fatal(err)
	}

	// Fill the spare capacity, as appends of any length would.
	want := bytes.Join(got, []byte(" "))
	for _, b := range got {
		_ = append(b, bytes.Repeat([]byte("#"), cap(b)-len(b))...)
	}
	if now := bytes.Join(got, []byte(" ")); !bytes.Equal(now, want) {
		v.t.Errorf("appends have changed %q to %q", want, now)
	}
}

// unanswered calls the method with a request that gets no reply, and calls end once that request has left the client.
func (v conventions) unanswered(ctx context.Context, c *client.Client, what string, end func()) error {
	key, sent := v.muter.newKey()
	done := make(chan error, 1)
	go func() {
		_, err := v.method.call(ctx, c, key)
		done <- err
	}()

	for patience := time.After(needs.Patience); ; {
		select {
		case <-sent:
			sent = nil
			end()
		case err := <-done:
			if err == nil {
				v.t.Errorf("%s: the call has succeeded", what)
			}
			return err
		case <-patience:
			v.t.Fatalf("%s: the call does not end", what)
		}
	}
}

// checkOutcome checks that a write that was sent may have been applied, and that no other call claims so.
func (v conventions) checkOutcome(what string, err error, wasSent bool) {
	if errors.Is(err, events.ErrUnknown) != (v.method.writes && wasSent) {
		v.t.Errorf("%s: got %v", what, err)
	}
}

func (v conventions) checkClose() {
	c := v.connect()
	err := v.unanswered(v.t.Context(), c, "Close", func() { c.Close() })
	v.checkOutcome("Close", err, true)
	if code := events.CodeOf(err); !v.method.writes && code != events.ErrUnreachable && code != events.ErrOwnerOffline {
		v.t.Errorf("Close: got %v, with the code %s", err, code)
	}

	wasSent := func() { v.t.Error("a closed client has sent a request") }
	err = v.unanswered(v.t.Context(), c, "after Close", wasSent)
	v.checkOutcome("after Close", err, false)
	if !errors.Is(err, events.ErrUnreachable) || !strings.Contains(err.Error(), "closed") {
		v.t.Errorf("after Close: got %v", err)
	}

	owner := v.connect()
	shared := owner.Share(client.Options{Timeout: time.Hour})
	defer shared.Close()
	v.checkOutcome("the owner's Close", v.unanswered(v.t.Context(), shared, "its Close", func() { owner.Close() }), true)
	v.checkOutcome("after the owner's Close", v.unanswered(v.t.Context(), shared, "after its Close", wasSent), false)
}

func (v conventions) checkCancel() {
	ctx, cancel := context.WithCancel(v.t.Context())
	defer cancel()
	err := v.unanswered(ctx, v.connect(), "cancel", cancel)
	if !errors.Is(err, context.Canceled) {
		v.t.Errorf("cancel: got %v", err)
	}
	if v.method.name != "Load" { // it reports why it has stopped, and counts the unknown outcomes
		v.checkOutcome("cancel", err, true)
	}
}

func (v conventions) checkDeadline() {
	c := v.connect()
	deadline := time.Now().Add(100 * time.Millisecond)
	ctx, cancel := context.WithDeadline(v.t.Context(), deadline.Add(5*time.Millisecond))
	defer cancel()
	err := v.unanswered(lateContext{ctx, deadline}, c, "deadline", func() {})
	if !errors.Is(err, context.DeadlineExceeded) {
		v.t.Errorf("deadline: got %v", err)
	}
}

// lateContext ends a little after its deadline, as any context may on a busy machine.
type lateContext struct {
	context.Context
	deadline time.Time
}

func (c lateContext) Deadline() (time.Time, bool) { return c.deadline, true }
