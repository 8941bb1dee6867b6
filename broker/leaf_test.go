package broker_test

import (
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
	awaitJoined(friend)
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
	awaitJoined(leaf)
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

// awaitJoined returns when another server has joined b. The last news may come a moment before that shows.
func awaitJoined(b *broker.Broker) {
	for look := time.NewTicker(10 * time.Millisecond); len(b.Joined()) == 0; <-look.C {
	}
}
