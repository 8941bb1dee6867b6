package bus_test

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/bus"
	"dht/nodes/nodetest"
)

// alone returns a server whose peers are known to be absent, and a channel with its heartbeats and broadcasts.
func alone(t *testing.T) (*bus.Server, chan *nats.Msg) {
	t.Helper()
	b, _ := brokerAndMap(t)
	sent := make(chan *nats.Msg, 100)
	conn := connect(t, b)
	for _, subject := range []string{"dht.*", "dht.beat.*"} {
		if _, err := conn.ChanSubscribe(subject, sent); err != nil {
			t.Fatal(err)
		}
	}
	if err := conn.Flush(); err != nil {
		t.Fatal(err)
	}
	server, _ := newServer(t, connect(t, b), mapOf(t, nodetest.Three(1, 1)), "linux",
		func(o *bus.Options) { o.Absent = func(string) bool { return true } })
	return server, sent
}

// A node whose peers are known to be absent sends one info query and then starts serving.
func TestServer_DoesNotWaitForAbsentPeers(t *testing.T) {
	t.Parallel()
	server, sent := alone(t)
	serveAll(t, server)
	for _, want := range []string{"dht.info", "dht.beat.linux"} {
		if got := await(t, want, sent).Subject; got != want {
			t.Errorf("got a message on %s, want %s", got, want)
		}
	}
}

// Nodes that start together cannot see each other until they serve. So each repeats its info query as soon as it
// serves, even if a recent probe would otherwise delay that by a second.
func TestServer_QueriesAsSoonAsItServes(t *testing.T) {
	t.Parallel()
	server, sent := alone(t)
	server.ProbeAll()
	serveAll(t, server)
	server.Close()
	for queries := 0; queries < 2; {
		m := await(t, "an info query or a heartbeat", sent)
		if m.Subject == "dht.info" {
			queries++
		} else if heartbeat, _ := events.DecodeBeat(m.Data); heartbeat.Going {
			t.Fatal("the node stopped without an info query since it began to serve")
		}
	}
}

// A starting node keeps waiting after all other members have replied, because a duplicate of itself may reply last.
func TestServer_RejectsDuplicateAmongOtherNodes(t *testing.T) {
	t.Parallel()
	b, m := openBroker(t), mapOf(t, nodetest.Three(1, 1))
	incumbent, _ := newServer(t, connect(t, b), m, "linux")
	mac, _ := newServer(t, connect(t, b), m, "mac")
	android, _ := newServer(t, connect(t, b), m, "android")
	serveAll(t, incumbent, mac, android)
	newcomer, _ := newServer(t, connect(t, b), m, "linux")
	wantNameTaken(t, newcomer)
}

// slowConn delays every write.
type slowConn struct {
	net.Conn
	delay time.Duration
}

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(c.delay)
	return c.Conn.Write(b)
}

// Dial implements [nats.CustomDialer].
func (c slowConn) Dial(network, address string) (net.Conn, error) {
	var err error
	c.Conn, err = net.Dial(network, address)
	return c, err
}

// A node that is far from its NATS server waits longer for conflicts before it serves.
func TestServer_ProbesLongerOverASlowLink(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	b, m := openBroker(t), mapOf(t, nodetest.Three(1, 1))
	incumbent, _ := newServer(t, connect(t, b), m, "linux")
	serveAll(t, incumbent)
	far, err := nats.Connect(b.URL(), nats.SetCustomDialer(slowConn{delay: 400 * time.Millisecond}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(far.Close)
	newcomer, _ := newServer(t, far, m, "linux")
	if err := newcomer.Serve(t.Context()); !errors.Is(err, events.ErrNameTaken) {
		t.Errorf("Serve of a second linux = %v, want ErrNameTaken", err)
	}
}

// wantNameTaken starts a second process under a name that is in use. On a busy machine, the first one may reply only
// after the probe has ended. The second then fails shortly after its start.
func wantNameTaken(t *testing.T, newcomer *bus.Server) {
	t.Helper()
	const probeTime = 250 * time.Millisecond
	began := time.Now()
	err := newcomer.Serve(t.Context())
	if err == nil && time.Since(began) >= probeTime {
		err = await(t, "the newcomer to fail", newcomer.Failed())
	}
	if !errors.Is(err, events.ErrNameTaken) {
		t.Errorf("a second linux: got %v, want ErrNameTaken", err)
	}
}
