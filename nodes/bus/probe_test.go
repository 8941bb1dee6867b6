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

// alone is a server whose peers surely are not there, and the beats and questions to all that it sends.
func alone(t *testing.T) (*bus.Server, chan *nats.Msg) {
	t.Helper()
	b, _ := one(t)
	said := make(chan *nats.Msg, 100)
	conn := connect(t, b)
	for _, subject := range []string{"dht.*", "dht.beat.*"} {
		if _, err := conn.ChanSubscribe(subject, said); err != nil {
			t.Fatal(err)
		}
	}
	if err := conn.Flush(); err != nil {
		t.Fatal(err)
	}
	server, _ := newServer(t, connect(t, b), mapOf(t, nodetest.Three(1, 1)), "linux",
		func(o *bus.Options) { o.Absent = func(string) bool { return true } })
	return server, said
}

// TestServer_WaitsForNobodyWhoIsAbsent: a node whose peers surely are not there asks once, and serves.
func TestServer_WaitsForNobodyWhoIsAbsent(t *testing.T) {
	t.Parallel()
	server, said := alone(t)
	begin(t, server)
	for _, want := range []string{"dht.info", "dht.beat.linux"} {
		if got := await(t, want, said).Subject; got != want {
			t.Errorf("it says %s, want %s", got, want)
		}
	}
}

// Nodes that start together do not hear each other before they serve. So each asks again as soon as it does, though
// it has had news: that puts off other questions for a second.
func TestServer_AsksAsSoonAsItServes(t *testing.T) {
	t.Parallel()
	server, said := alone(t)
	server.ProbeAll()
	begin(t, server)
	server.Close()
	for asked := 0; asked < 2; {
		m := await(t, "a question or a beat", said)
		if m.Subject == "dht.info" {
			asked++
		} else if beat, _ := events.DecodeBeat(m.Data); beat.Going {
			t.Fatal("it stops, and has not asked since it began to serve")
		}
	}
}

// TestServer_SecondIsKeptOutBesideOthers: that all others have spoken is no reason to begin, as one of
// this name may speak last.
func TestServer_SecondIsKeptOutBesideOthers(t *testing.T) {
	t.Parallel()
	b, m := openBroker(t), mapOf(t, nodetest.Three(1, 1))
	elder, _ := newServer(t, connect(t, b), m, "linux")
	mac, _ := newServer(t, connect(t, b), m, "mac")
	android, _ := newServer(t, connect(t, b), m, "android")
	begin(t, elder, mac, android)
	newcomer, _ := newServer(t, connect(t, b), m, "linux")
	wantKeptOut(t, newcomer)
}

// slowConn delays what is written to it.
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
		t.Skip("takes long")
	}
	t.Parallel()
	b, m := openBroker(t), mapOf(t, nodetest.Three(1, 1))
	elder, _ := newServer(t, connect(t, b), m, "linux")
	begin(t, elder)
	far, err := nats.Connect(b.URL(), nats.SetCustomDialer(slowConn{delay: 400 * time.Millisecond}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(far.Close)
	newcomer, _ := newServer(t, far, m, "linux")
	if err := newcomer.Serve(t.Context()); !errors.Is(err, events.ErrNameTaken) {
		t.Errorf("Serve of a second linux returned %v", err)
	}
}

// wantKeptOut starts the second process of a name. On a busy machine the first one may answer after the second has
// listened for as long as it does. Then the second leaves a moment later.
func wantKeptOut(t *testing.T, newcomer *bus.Server) {
	t.Helper()
	const listens = 250 * time.Millisecond
	began := time.Now()
	err := newcomer.Serve(t.Context())
	if err == nil && time.Since(began) >= listens {
		err = await(t, "the newcomer's end", newcomer.Failed())
	}
	if !errors.Is(err, events.ErrNameTaken) {
		t.Errorf("a second linux: %v", err)
	}
}
