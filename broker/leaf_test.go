package broker_test

import (
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/configs/certs"
	"dht/nodes/nodetest/needs"
)

// A leaf's clients reach subscribers of its hub, over TCP or WebSocket. If the hub stops, the leaf joins another.
func TestLeaf_FailsOverToAnotherHub(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	nodes := certificates(t)
	for _, scheme := range []string{"", "ws://"} {
		hubs, addresses := map[string]*broker.Broker{}, []string(nil)
		for _, name := range []string{"first", "second"} {
			addresses = append(addresses, scheme+needs.Addr(t))
			hub := open(t, broker.Options{Name: name, Hub: addresses[len(addresses)-1], Nodes: nodes.Nodes(),
				Authenticate: accounts("")})
			if _, err := connect(t, hub, hub.InProcess()).Subscribe("ask", func(m *nats.Msg) {
				_ = m.Respond([]byte(name))
			}); err != nil {
				t.Fatal(err)
			}
			hubs[name] = hub
		}
		leaf := open(t, broker.Options{Name: "leaf", Hubs: addresses, Nodes: nodes.Nodes()})
		nc := connect(t, leaf, leaf.InProcess())
		first := awaitReply(t, nc)
		if got := strings.Join(append(leaf.Joined(), hubs[first].Joined()...), " "); got != first+" leaf" {
			t.Errorf("%s: Joined() of the leaf and its hub = %s, want %s and leaf", scheme, got, first)
		}
		hubs[first].Close()
		if second := awaitReply(t, nc); second == first {
			t.Errorf("%s: got a reply from the stopped hub %s, want one from the other hub", scheme, second)
		}
	}
}

// A hub accepts only leaves with a node certificate of its own CA.
func TestLeaf_Refused(t *testing.T) {
	nodes, others := certificates(t), certificates(t)
	addr := needs.Addr(t)
	hub := open(t, broker.Options{Name: "hub", Hub: addr, Nodes: nodes.Nodes(), Authenticate: accounts("")})
	open(t, broker.Options{Name: "plain", Hubs: []string{addr}})
	open(t, broker.Options{Name: "other", Hubs: []string{addr}, Nodes: others.Nodes()})
	friend := open(t, broker.Options{Name: "friend", Hubs: []string{addr}, Nodes: nodes.Nodes()})
	awaitJoined(t, friend)
	if got := strings.Join(hub.Joined(), " "); got != "friend" {
		t.Errorf("Joined() = %s, want only friend", got)
	}
}

// A hub refuses WebSocket connections from web pages, even if it requires no certificate.
func TestHub_RefusesBrowsers(t *testing.T) {
	addr := needs.Addr(t)
	open(t, broker.Options{Name: "hub", Hub: "ws://" + addr})
	for _, origin := range []string{"https://elsewhere.example", "http://" + addr, "null"} {
		nc, err := nats.Connect("ws://"+addr, nats.WebSocketConnectionHeaders(http.Header{"Origin": {origin}}))
		if err == nil {
			nc.Close()
			t.Errorf("the hub accepted a connection with the origin %s", origin)
		}
	}
	leaf := open(t, broker.Options{Name: "leaf", Hubs: []string{"ws://" + addr}})
	awaitJoined(t, leaf)
}

func certificates(t *testing.T) *certs.Files {
	t.Helper()
	dir := t.TempDir()
	authority, err := certs.OpenAuthority(dir, "test")
	if err == nil {
		_, err = authority.Issue("a", nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	files, err := certs.Open(dir, "a")
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// awaitReply repeats a request until it gets a reply, and returns the reply.
func awaitReply(t *testing.T, nc *nats.Conn) string {
	t.Helper()
	for {
		if m, err := nc.Request("ask", nil, time.Second); err == nil { // a request is lost if the hub stops
			return string(m.Data)
		} else if t.Context().Err() != nil {
			t.Fatal(err)
		}
		<-time.After(10 * time.Millisecond) // the subscription may not have propagated yet
	}
}

// Dial(false) disconnects a leaf from its hub and Dial(true) reconnects it. The leaf's clients stay connected.
func TestBroker_Dial(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	nodes, addr := certificates(t), needs.Addr(t)
	leaf := open(t, broker.Options{Name: "leaf", Hubs: []string{addr}, Nodes: nodes.Nodes(), Authenticate: accounts("")})
	nc, bob := connect(t, leaf, leaf.InProcess()), connect(t, leaf, nats.UserInfo("bob", "secret"))
	dial := func(on bool) {
		t.Helper()
		for range 2 {
			if err := leaf.Dial(on); err != nil {
				t.Fatal(err)
			}
		}
	}
	dial(false)
	hub := open(t, broker.Options{Name: "hub", Hub: addr, Nodes: nodes.Nodes(), Authenticate: accounts("")})
	if _, err := connect(t, hub, hub.InProcess()).Subscribe("ask", func(m *nats.Msg) { _ = m.Respond(nil) }); err != nil {
		t.Fatal(err)
	}
	<-time.After(time.Second) // long enough for several attempts to dial
	if got := leaf.Joined(); len(got) > 0 {
		t.Errorf("after Dial(false), Joined() = %s, want none", got)
	}
	for range 3 {
		dial(true)
		awaitReply(t, nc)
		leaf.Rejoin()
		awaitReply(t, nc)
		dial(false)
		if got := leaf.Joined(); len(got) > 0 {
			t.Errorf("after Dial(false), Joined() = %s, want none", got)
		}
	}
	if err := bob.Flush(); err != nil {
		t.Fatal(err)
	}
	if n, bobs := nc.Stats().Reconnects, bob.Stats().Reconnects; n+bobs > 0 {
		t.Errorf("the in-process client reconnected %d times and bob %d times, want 0", n, bobs)
	}
}

// The server writes to its options when a hub requires TLS. The race detector reports it if Dial reads them then.
func TestBroker_DialDuringAHandshake(t *testing.T) {
	t.Parallel()
	nodes := certificates(t)
	hub, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer hub.Close()
	for range 20 {
		leaf := open(t, broker.Options{Name: "leaf", Hubs: []string{hub.Addr().String()}, Nodes: nodes.Nodes()})
		conn, err := hub.Accept()
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.WriteString(conn, `INFO {"tls_required":true}`+"\r\n")
		if err := errors.Join(err, leaf.Dial(false), conn.Close()); err != nil {
			t.Fatal(err)
		}
		leaf.Close()
	}
}

// A race in the server can leave its entry for the hubs marked as connecting for ever. A handshake that never ends
// has the same effect.
func TestBroker_DialsAgainAfterAStuckAttempt(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	nodes := certificates(t)
	for _, scheme := range []string{"", "ws://"} {
		for name, steps := range map[string]func(leaf *broker.Broker, hub string) error{
			"pause": func(leaf *broker.Broker, _ string) error { return errors.Join(leaf.Dial(false), leaf.Dial(true)) },
			"other hubs and back": func(leaf *broker.Broker, hub string) error {
				return errors.Join(leaf.SetHubs([]string{hub, hub}), leaf.SetHubs([]string{hub}))
			},
			"same hubs": func(leaf *broker.Broker, hub string) error { return leaf.SetHubs([]string{hub}) },
		} {
			t.Run(scheme+name, func(t *testing.T) {
				t.Parallel()
				unused, addr := needs.Addr(t), needs.Addr(t)
				leaf := open(t, broker.Options{Name: "leaf", Hubs: []string{scheme + unused}, Nodes: nodes.Nodes()})
				if err := leaf.SetSlowHub(scheme + addr); err != nil {
					t.Fatal(err)
				}
				stallHandshake(t, leaf, addr)

				open(t, broker.Options{Name: "hub", Hub: scheme + addr, Nodes: nodes.Nodes()})
				if err := steps(leaf, scheme+addr); err != nil {
					t.Fatal(err)
				}
				awaitJoined(t, leaf)
			})
		}
	}
}

// stallHandshake makes a paused leaf dial addr, and leaves that connection without an answer. It then frees addr.
func stallHandshake(t *testing.T, leaf *broker.Broker, addr string) {
	t.Helper()
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	if err := leaf.Dial(true); err != nil {
		t.Fatal(err)
	}
	conn, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
}

// Open turns dialing on by a reload, which must work with all other options.
func TestLeaf_JoinsWithOtherRoles(t *testing.T) {
	t.Parallel()
	nodes, addr := certificates(t), needs.Addr(t)
	open(t, broker.Options{Name: "hub", Hub: addr, Nodes: nodes.Nodes()})
	for _, o := range []broker.Options{
		{Name: "listener", Listen: "127.0.0.1:0", Advertise: "leaf.example", TLS: nodes.Nodes(),
			Authenticate: accounts("")},
		{Name: "routed", Listen: "127.0.0.1:0", Cluster: "leaves"},
		{Name: "tcp-hub", Hub: "127.0.0.1:0"},
		{Name: "websocket-hub", Hub: "ws://127.0.0.1:0"},
		{Name: "jetstream", Storage: broker.Storage{Folder: t.TempDir()}},
		{Name: "jetstream-users", Storage: broker.Storage{Folder: t.TempDir()}, Authenticate: accounts("")},
	} {
		o.Hubs, o.Nodes = []string{addr}, nodes.Nodes()
		leaf, err := broker.Open(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		awaitJoined(t, leaf)
		leaf.Close()
	}
}

func TestBroker_DialWithoutAClientPort(t *testing.T) {
	t.Parallel()
	addr := needs.Addr(t)
	open(t, broker.Options{Name: "hub", Hub: addr})
	leaf, err := broker.Open(t.Context(), broker.Options{Name: "leaf", Hubs: []string{addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer leaf.Close()
	awaitJoined(t, leaf)
	if err := leaf.Dial(false); err != nil || len(leaf.Joined()) > 0 {
		t.Errorf("Dial(false) = %v, and the leaf is joined to %q", err, leaf.Joined())
	}
}

// awaitJoined waits until another server has joined b. Joined may lag slightly behind the last notification.
func awaitJoined(t *testing.T, b *broker.Broker) {
	t.Helper()
	needs.Until(t, "waiting until another server has joined", func() bool { return len(b.Joined()) > 0 })
}

func TestBroker_SetHubs(t *testing.T) {
	t.Parallel()
	nodes, moved := certificates(t), needs.Addr(t)
	open(t, broker.Options{Name: "hub", Hub: moved, Nodes: nodes.Nodes()})
	leaf := open(t, broker.Options{Name: "leaf", Hubs: []string{needs.Addr(t)}, Nodes: nodes.Nodes()})
	if err := leaf.SetHubs([]string{moved}); err != nil {
		t.Fatal(err)
	}
	awaitJoined(t, leaf)
}

// A diversion outlasts a reload of the server, and ends when it is replaced.
func TestBroker_Divert(t *testing.T) {
	t.Parallel()
	leaf := open(t, broker.Options{Name: "leaf", Hubs: []string{needs.Addr(t)}, Nodes: certificates(t).Nodes()})
	conn := connect(t, leaf, leaf.InProcess())
	sub, err := conn.SubscribeSync(">")
	if err != nil {
		t.Fatal(err)
	}

	for _, step := range []struct {
		do   func() error
		want string
	}{
		{func() error { return leaf.Divert(map[string]string{"a.*.put": "a.*.put.here"}) }, "a.bob.put.here"},
		{func() error { return leaf.Dial(false) }, "a.bob.put.here"},
		{func() error { return leaf.Divert(nil) }, "a.bob.put"},
		{func() error { return leaf.Dial(true) }, "a.bob.put"},
	} {
		if err := errors.Join(step.do(), conn.Publish("a.bob.put", nil)); err != nil {
			t.Fatal(err)
		}
		if m, err := sub.NextMsg(needs.Patience); err != nil || m.Subject != step.want {
			t.Fatalf("got %v, %v; want a message on %s", m, err, step.want)
		}
	}
}
