package bus_test

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"

	"dht/events"
)

// After a period without subscribers, a new subscriber gets every event from then on.
func TestServer_PublishesToLateSubscriber(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	conn, _ := serveThree(t)
	for round := range 5 {
		repliesByNode(t, conn, "dht.put", `{"key":"l nobody hears","value":"v"}`, 3)
		sub, err := conn.SubscribeSync("dht.event.linux.put")
		if err != nil {
			t.Fatal(err)
		}
		for i := range 20 {
			repliesByNode(t, conn, "dht.node.linux.put", fmt.Sprintf(`{"key":"l%d %d","value":"v"}`, round, i), 1)
		}
		for i := range 20 {
			e := next(t, sub)
			for string(e.Key) == "l nobody hears" { // the earlier event may still have been queued
				e = next(t, sub)
			}
			if want := fmt.Sprintf("l%d %d", round, i); string(e.Key) != want || e.Lost != 0 {
				t.Fatalf("got key %q after %d lost events, want %q and none lost", e.Key, e.Lost, want)
			}
		}
		if err := sub.Unsubscribe(); err != nil {
			t.Fatal(err)
		}
	}
}

func next(t *testing.T, sub *nats.Subscription) events.Event {
	t.Helper()
	_, e := listener{t: t, sub: sub}.next()
	return e
}

// gate is a dialer. Writes on all its connections but the first block while shut is locked.
type gate struct {
	dialed atomic.Int32
	shut   sync.RWMutex
}

func (g *gate) Dial(network, address string) (net.Conn, error) {
	conn, err := net.Dial(network, address)
	if err != nil || g.dialed.Add(1) == 1 {
		return conn, err
	}
	return gated{conn, g}, nil
}

type gated struct {
	net.Conn
	gate *gate
}

func (c gated) Write(b []byte) (int, error) {
	c.gate.shut.RLock()
	defer c.gate.shut.RUnlock()
	return c.Conn.Write(b)
}

// The event connection is blocked for a while, as by a slow subscriber. Requests are still answered, and the events
// published afterwards report how many were lost.
func TestServer_ReportsLostEvents(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	b, m := brokerAndMap(t)
	var g gate
	conn, err := nats.Connect(b.URL(), nats.SetCustomDialer(&g))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	server, node := newServer(t, conn, m, "linux")
	serveAll(t, server)
	other := connect(t, b)
	stream := listen(t, other)
	repliesByNode(t, other, "dht.put", `{"key":"first","value":"v"}`, 1)
	if _, e := stream.next(); string(e.Key) != "first" {
		t.Fatalf("got key %q, want first", e.Key)
	}
	g.shut.Lock()
	const many, waiting = 100_000, 16_384
	for range many {
		node.Notify(events.Event{Type: events.EventPut, Key: []byte("one of many")})
	}
	repliesByNode(t, other, "dht.put", `{"key":"in between","value":"v"}`, 1)
	g.shut.Unlock()
	count, lost := 0, 0
	for done := false; !done; {
		_, e := stream.next()
		done = e.Type == events.EventMerge
		count++
		lost += int(e.Lost)
		if count == waiting { // the queue has drained
			node.Notify(events.Event{Type: events.EventMerge})
		}
	}
	if count+lost != many+2 || lost == 0 {
		t.Errorf("got %d events and %d reported lost, want %d in total and some lost", count, lost, many+2)
	}
}

// Events from before the server starts are published once it does.
func TestServer_PublishesEventsFromBeforeStart(t *testing.T) {
	t.Parallel()
	b, m := brokerAndMap(t)
	stream := listen(t, connect(t, b))
	stream.ups = true
	server, node := newServer(t, connect(t, b), m, "linux")
	key := []byte("early")
	for range 2000 {
		node.Notify(events.Event{Type: events.EventExpire, Key: key})
	}
	copy(key, "other")
	serveAll(t, server)
	count, lost := 0, 0
	for _, e := stream.next(); e.Type != events.EventUp; _, e = stream.next() {
		if e.Type != events.EventExpire || string(e.Key) != "early" || e.Node != "linux" {
			t.Fatalf("got event %+v, want the expiry of early", e)
		}
		count++
		lost += int(e.Lost)
	}
	if count != 2000 || lost > 0 {
		t.Errorf("got %d events and %d reported lost, want 2000 and none", count, lost)
	}
}
