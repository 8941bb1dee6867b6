package client_test

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/host/hosttest"
	"dht/events"
)

// An external server may permit a user only events. The watch then falls back to them.
func TestClient_WatchByEventsAlone(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	o := guarded(t, &server.Permissions{Publish: &server.SubjectPermission{Allow: []string{"dht.info", "dht.node.*.info"}}})
	asNode := nats.UserInfo("node", "secret")
	nodes := hosttest.Cluster(t, oneNodeMap(), o.Servers[0], asNode)
	c := &cluster{t: t, outside: o.Servers[0]}
	next, stop := c.watchWithDoubts(c.client(func(own *client.Options) { own.NATS = o.NATS }), "k")
	defer stop()
	writer := c.client(func(o *client.Options) { o.NATS = []nats.Option{asNode} })
	c.put(writer, "other", "v")
	put := c.put(writer, "k", "v")
	if got, err := next(); err != nil || got.Version != put.Version {
		t.Fatalf("the first change is %+v, %v; want the put of k", got, err)
	}

	conn, err := nats.Connect(o.Servers[0], asNode)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	id := events.NewClock(time.Now).Next()
	for _, e := range []events.Event{
		{Type: events.EventLost, Lost: 1000, Node: "linux"},                // these are answers, not changes
		{Type: events.EventPut, Key: []byte("k"), Lost: 1, Node: "forged"}, // on the subject of another node
		{Type: events.EventMerge, Lost: 7, Node: "linux"},
	} {
		e.ID = id
		if err := conn.Publish("dht.event.linux."+string(e.Type), e.AppendTo(nil)); err != nil {
			t.Fatal(err)
		}
	}
	var lost *client.LostError
	if _, err := next(); !errors.As(err, &lost) || lost.Events != 7 {
		t.Errorf("after the node has dropped 7 events: %v", err)
	}
	for _, n := range nodes {
		hosttest.Close(t, n)
	}
	if _, err := next(); !errors.As(err, &lost) || lost.Events != 0 {
		t.Errorf("after the node has stopped: %v", err)
	}
}
