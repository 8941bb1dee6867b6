package stream_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"go.uber.org/goleak"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
	"dht/nodes/store/stream"
)

func TestMain(m *testing.M) {
	needs.Overlap()
	goleak.VerifyTestMain(m)
}

// serve runs a NATS server with JetStream, and connects to it.
func serve(t testing.TB) *nats.Conn {
	t.Helper()
	return serveWith(t, server.Options{})
}

func serveWith(t testing.TB, o server.Options) *nats.Conn {
	t.Helper()
	_, conn := run(t, o)
	return conn
}

func run(t testing.TB, o server.Options, opts ...nats.Option) (*server.Server, *nats.Conn) {
	t.Helper()
	if testing.Short() {
		t.Skip("takes long")
	}
	o.Port, o.JetStream, o.StoreDir, o.NoSigs = server.RANDOM_PORT, true, t.TempDir(), true
	s, err := server.NewServer(&o)
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(20 * time.Second) {
		t.Fatal("the NATS server does not start")
	}
	if o.DontListen {
		opts = append(opts, nats.InProcessServer(s))
	}
	conn, err := nats.Connect(s.ClientURL(), opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return s, conn
}

func options(conn *nats.Conn, node string, o store.Options) stream.Options {
	o.Owner = store.Owner{Cluster: "three", Node: node, Map: events.MapID{Epoch: 1, Hash: 0xabc}}
	return stream.Options{Options: o, Conn: conn, Subjects: events.NewSubjects(""), Lease: time.Minute}
}

func open(t testing.TB, conn *nats.Conn, node string, o store.Options) *store.Journal {
	t.Helper()
	j, err := stream.Open(t.Context(), options(conn, node, o))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { j.Close() })
	return j.Journal
}

func TestStream(t *testing.T) { testStream(t, store.Options{}) }

// TestStream_NoMemory reads every value from the stream.
func TestStream_NoMemory(t *testing.T) { testStream(t, store.Options{Memory: 1}) }

func testStream(t *testing.T, o store.Options) {
	conn, n := serve(t), 0
	storetest.Test(t, func(t *testing.T, now func() time.Time) storetest.Store {
		n++
		o := o
		o.Now = now
		return open(t, conn, fmt.Sprint("n", n), o)
	})
}
