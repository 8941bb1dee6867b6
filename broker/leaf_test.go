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

// TestLeaf_Moves: a leaf's clients are heard at its hub, also by WebSocket. When that is gone it finds another one.
func TestLeaf_Moves(t *testing.T) {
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
		first := answer(t, nc)
		if got := strings.Join(append(leaf.Joined(), hubs[first].Joined()...), " "); got != first+" leaf" {
			t.Errorf("%s: joined are %s, by way of %s", scheme, got, first)
		}
		hubs[first].Close()
		if second := answer(t, nc); second == first {
			t.Errorf("%s: %s answers, which is gone", scheme, second)
		}
	}
}

// TestLeaf_Refused: who has no certificate of a node is no leaf.
func TestLeaf_Refused(t *testing.T) {
	nodes, others := certificates(t), certificates(t)
	addr := needs.Addr(t)
	hub := open(t, broker.Options{Name: "hub", Hub: addr, Nodes: nodes.Nodes(), Authenticate: accounts("")})
	open(t, broker.Options{Name: "plain", Hubs: []string{addr}})
	open(t, broker.Options{Name: "other", Hubs: []string{addr}, Nodes: others.Nodes()})
	friend := open(t, broker.Options{Name: "friend", Hubs: []string{addr}, Nodes: nodes.Nodes()})
	awaitJoined(t, friend)
	if got := strings.Join(hub.Joined(), " "); got != "friend" {
		t.Errorf("joined are %s", got)
	}
}

// TestHub_PagesAreRefused: a hub is for leaves, also where it wants no certificate; what a browser shows may not use it.
func TestHub_PagesAreRefused(t *testing.T) {
	addr := needs.Addr(t)
	open(t, broker.Options{Name: "hub", Hub: "ws://" + addr})
	for _, page := range []string{"https://elsewhere.example", "http://" + addr, "null"} {
		nc, err := nats.Connect("ws://"+addr, nats.WebSocketConnectionHeaders(http.Header{"Origin": {page}}))
		if err == nil {
			nc.Close()
			t.Errorf("a page of %s may use the bus", page)
		}
	}
	leaf := open(t, broker.Options{Name: "leaf", Hubs: []string{"ws://" + addr}})
	awaitJoined(t, leaf)
}

func certificates(t *testing.T) *certs.Files {
	t.Helper()
	folder := t.TempDir()
	authority, err := certs.OpenAuthority(folder, "test")
	if err == nil {
		_, err = authority.Issue("a", nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	files, err := certs.Open(folder, "a")
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// answer asks until somebody answers.
func answer(t *testing.T, nc *nats.Conn) string {
	t.Helper()
	for {
		if m, err := nc.Request("ask", nil, time.Second); err == nil { // it may be lost with the hub
			return string(m.Data)
		} else if t.Context().Err() != nil {
			t.Fatal(err)
		}
		<-time.After(10 * time.Millisecond) // nobody may have interest yet
	}
}

// TestBroker_Dial: a leaf that is to rest finds no hub, and finds it when it looks again. Its clients notice nothing.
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
	<-time.After(time.Second) // it dials several times in that
	if got := leaf.Joined(); len(got) > 0 {
		t.Errorf("it rests, and has joined %s", got)
	}
	for range 3 {
		dial(true)
		answer(t, nc)
		leaf.Rejoin()
		answer(t, nc)
		dial(false)
		if got := leaf.Joined(); len(got) > 0 {
			t.Errorf("it rests, and is joined to %s", got)
		}
	}
	if err := bob.Flush(); err != nil {
		t.Fatal(err)
	}
	if n, bobs := nc.Stats().Reconnects, bob.Stats().Reconnects; n+bobs > 0 {
		t.Errorf("its client was sent away %d times, and bob %d times", n, bobs)
	}
}

// The server writes to its options when a hub asks for TLS. The race detector reports it if Dial reads them then.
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

// awaitJoined returns when another server has joined b. The last news may come a moment before that shows.
func awaitJoined(t *testing.T, b *broker.Broker) {
	t.Helper()
	needs.Until(t, "no server has joined", func() bool { return len(b.Joined()) > 0 })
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
