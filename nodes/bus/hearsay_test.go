package bus_test

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/bus"
	"dht/nodes/nodetest/needs"
)

// forge answers every question on subject with what is changed in the info of
// the only node, and with the messages of somebody who answers out of turn.
func forge(t *testing.T, conn *nats.Conn, subject string, change func(*events.Info)) (asked chan string) {
	t.Helper()
	asked = make(chan string, 64)
	sub, err := conn.Subscribe(subject, func(m *nats.Msg) {
		if m.Reply == "" || !strings.Contains(string(m.Data), "x-from") {
			return
		}
		info := events.Info{Node: "linux", ID: events.NewClock(time.Now).Next(), UptimeMS: 1 << 50, Started: time.Unix(1, 0),
			Cluster: events.Cluster{Name: "one", Epoch: 1, Copies: 1,
				Nodes: []events.Member{{Name: "linux", Rule: "otherwise"}}}}
		change(&info)
		text, err := events.EncodeInfo(info)
		if err != nil {
			t.Error(err)
		}
		_ = m.Respond(text)
		_ = m.Respond([]byte("{"))
		select {
		case asked <- m.Reply:
		default:
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := conn.Flush(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = sub.Unsubscribe() })
	return asked
}

func await[T any](t *testing.T, what string, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(20 * time.Second):
		t.Fatalf("waited in vain for %s", what)
	}
	return v
}

// putLamp asks linux alone to store something.
func putLamp(t *testing.T, conn *nats.Conn) head {
	t.Helper()
	return repliesByNode(t, conn, "dht.node.linux.put", `{"key":"lamp","value":"x"}`, 1)["linux"]
}

// TestServer_HearsayEndsNobody has somebody answer in a node's place, in every
// way that could make it leave; on the node's own subject, too.
func TestServer_HearsayEndsNobody(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	for what, change := range map[string]func(*events.Info){
		"another cluster": func(i *events.Info) { i.Cluster.Name = "else" },
		"a newer map":     func(i *events.Info) { i.Map.Epoch, i.Cluster.Epoch = 99, 99 },
		"its own name":    func(*events.Info) {},
		"no name":         func(i *events.Info) { i.Node, i.Cluster.Name = "x.> y", "else" },
	} {
		for _, subject := range []string{"dht.info", "dht.>"} {
			t.Run(what+" on "+subject, func(t *testing.T) {
				t.Parallel()
				b, law := one(t)
				server := serve(t, b, law, "linux")
				asked := forge(t, connect(t, b), subject, change)
				server.ProbeAll()
				first, second := await(t, "a question", asked), await(t, "a question", asked)
				if first == second {
					t.Errorf("two questions have one inbox, %s", first)
				}
				await(t, "a question", asked)
				select {
				case err := <-server.Failed():
					t.Errorf("the node leaves: %v", err)
				default:
				}
				if got := putLamp(t, connect(t, b)); got.Status != "stored" {
					t.Errorf("it answers %+v", got)
				}
			})
		}
	}
}

// TestServer_HearsayKeepsNobodyOut: whoever is said to be in conflict says no such
// thing himself, or is not there.
func TestServer_HearsayKeepsNobodyOut(t *testing.T) {
	t.Parallel()
	b, law := one(t)
	asked := forge(t, connect(t, b), "dht.info", func(i *events.Info) { i.Node, i.Cluster.Name = "evil", "else" })
	serve(t, b, law, "linux")
	await(t, "a question", asked)
}

// TestServer_SecondOfANameIsKeptOut wants the elder to stay, and the newcomer to
// hear why it may not.
func TestServer_SecondOfANameIsKeptOut(t *testing.T) {
	t.Parallel()
	b, law := one(t)
	elder := serve(t, b, law, "linux")
	newcomer, _ := newServer(t, connect(t, b), law, "linux")
	wantKeptOut(t, newcomer)
	select {
	case err := <-elder.Failed():
		t.Errorf("the elder leaves: %v", err)
	default:
	}
}

// TestServer_Rivals: two processes that have been one node for long, before they hear each other, answer nothing until
// one of them has gone.
func TestServer_Rivals(t *testing.T) {
	t.Parallel()
	b, law := one(t)
	elsewhere := openBroker(t)
	var passed atomic.Int64
	now := func() time.Time { return time.Now().Add(time.Duration(passed.Load())) }
	first, node := newServerAt(t, now, connect(t, b), law, "linux")
	conn, err := nats.Connect(elsewhere.URL()+","+b.URL(), nats.DontRandomize(), nats.ReconnectWait(time.Millisecond),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	second, other := newServerAt(t, now, conn, law, "linux")
	begin(t, first, second)
	passed.Store(int64(time.Minute))
	elsewhere.Close()
	if !needs.Poll(needs.Patience, func() bool { return node.Ready() != nil && other.Ready() != nil }) {
		t.Fatalf("one node twice: %v, %v", node.Ready(), other.Ready())
	}
	if got := putLamp(t, connect(t, b)); !errors.Is(node.Ready(), events.ErrNameTaken) || got.Status != "error" {
		t.Errorf("%v; it answers %+v", node.Ready(), got)
	}
	second.Close()
	passed.Add(int64(time.Minute))
	if err := node.Ready(); err != nil {
		t.Errorf("alone again: %v", err)
	}
}

// TestServer_OfTwoAtOnceOneStays starts several processes of one name at the same
// moment.
func TestServer_OfTwoAtOnceOneStays(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	b, law := one(t)
	const many = 3
	left := make(chan error, many)
	var all sync.WaitGroup
	var servers []*bus.Server
	for range many {
		server, _ := newServer(t, connect(t, b), law, "linux")
		servers = append(servers, server)
		all.Go(func() {
			err := server.Serve(t.Context())
			if err == nil {
				select {
				case err = <-server.Failed():
				case <-t.Context().Done():
					return
				}
			}
			server.Close()
			left <- err
		})
	}
	t.Cleanup(func() {
		for _, s := range servers {
			s.Close()
		}
		all.Wait()
	})
	for range many - 1 {
		if err := await(t, "all but one to leave", left); !errors.Is(err, events.ErrNameTaken) {
			t.Errorf("one leaves: %v", err)
		}
	}
	if got := putLamp(t, connect(t, b)); got.Status != "stored" {
		t.Errorf("who stays answers %+v", got)
	}
}

// TestServer_HearsayMutesNobody has somebody say in mac's place, to every question,
// that a newer map is in force; mac, which is there, says the opposite.
func TestServer_HearsayMutesNobody(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	b, _ := one(t)
	c := events.Cluster{Name: "two", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: "otherwise"}}}
	server := serve(t, b, mapOf(t, c), "linux")
	mac := serve(t, b, mapOf(t, c), "mac")
	conn := connect(t, b)
	newer := c
	newer.Epoch, newer.Nodes = 99, []events.Member{{Name: "linux", Rule: `prefix "x"`}, c.Nodes[1]}
	id := mapOf(t, newer).ID()
	asked := forge(t, connect(t, b), "dht.>", func(i *events.Info) { i.Node, i.Cluster, i.Map = "mac", newer, id })
	server.ProbeAll()
	for range 12 {
		await(t, "a question", asked)
	}
	if got := putLamp(t, conn); got.Status != "stored" {
		t.Errorf("it answers %+v", got)
	}
	mac.Close() // now nobody says the opposite
	needs.Until(t, "the node does not adopt a newer map that is confirmed", func() bool {
		server.ProbeAll()
		return putLamp(t, conn).Status == "not-stored"
	})
}
