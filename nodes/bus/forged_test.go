package bus_test

import (
	"context"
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

// forge answers every info query on subject with a forged info of linux, modified by change, followed by a malformed
// message. It returns the reply subjects of the queries.
func forge(t *testing.T, conn *nats.Conn, subject string, change func(*events.Info)) (queries chan string) {
	t.Helper()
	queries = make(chan string, 64)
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
		case queries <- m.Reply:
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
	return queries
}

func await[T any](t *testing.T, what string, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(needs.Patience):
		t.Fatalf("timed out waiting for %s", what)
	}
	return v
}

// putLamp sends a put to linux only.
func putLamp(t *testing.T, conn *nats.Conn) head {
	t.Helper()
	return repliesByNode(t, conn, "dht.node.linux.put", `{"key":"lamp","value":"x"}`, 1)["linux"]
}

// No forged info reply makes a node shut down, even one sent on the node's own subject.
func TestServer_ForgedInfoDoesNotStopANode(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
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
				b, layout := brokerAndMap(t)
				server := serve(t, b, layout, "linux")
				queries := forge(t, connect(t, b), subject, change)
				server.ProbeAll()
				first, second := await(t, "an info query", queries), await(t, "an info query", queries)
				if first == second {
					t.Errorf("two queries share the inbox %s", first)
				}
				await(t, "an info query", queries)
				select {
				case err := <-server.Failed():
					t.Errorf("the node shut down: %v", err)
				default:
				}
				if got := putLamp(t, connect(t, b)); got.Status != "stored" {
					t.Errorf("put: got %+v, want stored", got)
				}
			})
		}
	}
}

// A reported conflict does not keep a node from starting unless the other node confirms it.
func TestServer_ForgedInfoDoesNotBlockStart(t *testing.T) {
	t.Parallel()
	b, layout := brokerAndMap(t)
	queries := forge(t, connect(t, b), "dht.info", func(i *events.Info) { i.Node, i.Cluster.Name = "evil", "else" })
	serve(t, b, layout, "linux")
	await(t, "an info query", queries)
}

// If a name is in use, the running node stays and the newcomer gets an error.
func TestServer_RejectsDuplicateName(t *testing.T) {
	t.Parallel()
	b, layout := brokerAndMap(t)
	incumbent := serve(t, b, layout, "linux")
	newcomer, _ := newServer(t, connect(t, b), layout, "linux")
	wantNameTaken(t, newcomer)
	select {
	case err := <-incumbent.Failed():
		t.Errorf("the running node shut down: %v", err)
	default:
	}
}

func TestServer_CanceledProbeDoesNotServe(t *testing.T) {
	t.Parallel()
	b, layout := brokerAndMap(t)
	server, _ := newServer(t, connect(t, b), layout, "linux")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	if err := server.Serve(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the cancellation", err)
	}
}

// Two processes that have run under one name for a while before they discover each other both stop serving, until one
// of them exits.
func TestServer_LongRunningDuplicates(t *testing.T) {
	t.Parallel()
	b, layout := brokerAndMap(t)
	otherBroker := openBroker(t)
	var elapsed atomic.Int64
	now := func() time.Time { return time.Now().Add(time.Duration(elapsed.Load())) }
	first, node := newServerAt(t, now, connect(t, b), layout, "linux")
	conn, err := nats.Connect(otherBroker.URL()+","+b.URL(), nats.DontRandomize(), nats.ReconnectWait(time.Millisecond),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	second, other := newServerAt(t, now, conn, layout, "linux")
	serveAll(t, first, second)
	elapsed.Store(int64(time.Minute))
	otherBroker.Close()
	if !needs.Poll(needs.Patience, func() bool { return node.Ready() != nil && other.Ready() != nil }) {
		t.Fatalf("Ready() = %v and %v, want an error from both duplicates", node.Ready(), other.Ready())
	}
	if got := putLamp(t, connect(t, b)); !errors.Is(node.Ready(), events.ErrNameTaken) || got.Status != "error" {
		t.Errorf("Ready() = %v, put got %+v; want ErrNameTaken and an error", node.Ready(), got)
	}
	second.Close()
	elapsed.Add(int64(time.Minute))
	if err := node.Ready(); err != nil {
		t.Errorf("after the duplicate exited, Ready() = %v, want nil", err)
	}
}

// Of several processes that start under one name at the same time, exactly one keeps running.
func TestServer_SimultaneousDuplicates(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	b, layout := brokerAndMap(t)
	const many = 3
	exits := make(chan error, many)
	var all sync.WaitGroup
	var servers []*bus.Server
	for range many {
		server, _ := newServer(t, connect(t, b), layout, "linux")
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
			exits <- err
		})
	}
	t.Cleanup(func() {
		for _, s := range servers {
			s.Close()
		}
		all.Wait()
	})
	for range many - 1 {
		if err := await(t, "all but one to leave", exits); !errors.Is(err, events.ErrNameTaken) {
			t.Errorf("a duplicate exited with %v, want ErrNameTaken", err)
		}
	}
	if got := putLamp(t, connect(t, b)); got.Status != "stored" {
		t.Errorf("put to the remaining node: got %+v, want stored", got)
	}
}

// Forged replies in mac's name announce a newer map. The node ignores them as long as the real mac contradicts them.
func TestServer_ContradictedMapIsNotAdopted(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	b, _ := brokerAndMap(t)
	c := events.Cluster{Name: "two", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: "otherwise"}}}
	server := serve(t, b, mapOf(t, c), "linux")
	mac := serve(t, b, mapOf(t, c), "mac")
	conn := connect(t, b)
	newer := c
	newer.Epoch, newer.Nodes = 99, []events.Member{{Name: "linux", Rule: `prefix "x"`}, c.Nodes[1]}
	id := mapOf(t, newer).ID()
	queries := forge(t, connect(t, b), "dht.>", func(i *events.Info) { i.Node, i.Cluster, i.Map = "mac", newer, id })
	server.ProbeAll()
	for range 12 {
		await(t, "an info query", queries)
	}
	if got := putLamp(t, conn); got.Status != "stored" {
		t.Errorf("put: got %+v, want stored", got)
	}
	mac.Close() // now the forged replies are not contradicted
	needs.Until(t, "the node does not adopt a newer map that is confirmed", func() bool {
		server.ProbeAll()
		return putLamp(t, conn).Status == "not-stored"
	})
}
