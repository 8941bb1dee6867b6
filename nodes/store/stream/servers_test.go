package stream_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
	"dht/nodes/store/stream"
)

// start runs a server. It copies the options, so that they can be reused for a restart.
func start(t *testing.T, o server.Options) *server.Server {
	t.Helper()
	s, err := server.NewServer(&o)
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { stop(s) })
	if !s.ReadyForConnections(time.Minute) {
		t.Fatal("the NATS server does not start")
	}
	return s
}

func stop(s *server.Server) {
	s.Shutdown()
	s.WaitForShutdown()
}

// After a power loss, NATS servers may have lost acknowledged messages. The journal then reports that and fails, and a
// new process continues from the remaining messages.
func TestServers_LoseTheLastWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	o := server.Options{Port: needs.Ports(t, 1), JetStream: true, StoreDir: t.TempDir(), NoSigs: true}
	s := start(t, o)
	restart := func() {
		stop(s)
		s = start(t, o)
	}
	conn, err := nats.Connect(s.ClientURL(), nats.MaxReconnects(-1), nats.ReconnectWait(10*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)

	// Store one key, and copy the server's files.
	active := open(t, conn, "linux", store.Options{})
	h := storetest.NewHarness(t, active)
	kept := h.Put("kept", "1")
	restart()
	dir, copied := filepath.Join(o.StoreDir, "jetstream"), filepath.Join(t.TempDir(), "before")
	stop(s)
	if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}

	// Store another key, and put the copy back, as if a power loss had undone those writes.
	s = start(t, o)
	h.Put("lost", "1")
	h.Put("lost", "2")
	stop(s)
	if err := errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(copied))); err != nil {
		t.Fatal(err)
	}
	s = start(t, o)

	// The next write detects the loss, and fails the journal.
	err = within(t, "a write after the loss", func() error {
		return h.Apply(storetest.Write(events.Record{Key: []byte("k"), Version: h.Clock.Next()}))
	})
	if !errors.Is(err, events.ErrStopped) || !strings.Contains(err.Error(), "has lost its last") {
		t.Errorf("got %v, want ErrStopped with the reason", err)
	}
	select {
	case <-active.Failed():
	case <-time.After(time.Minute):
		t.Fatal("the journal did not close Failed()")
	}
	_ = active.Close() // returns the same error

	// A new process has what the server still has, and can write.
	h.Store = open(t, conn, "linux", store.Options{})
	h.Want(kept)
	h.WantUnknown("lost")
	h.Want(h.Put("lost", "3"))
}

// Open fails at once if a standalone server cannot provide the replicas.
func TestOpen_ReplicasOnOneServer(t *testing.T) {
	o := options(serve(t), "linux", store.Options{})
	o.Replicas = 3
	if _, err := stream.Open(t.Context(), o); !errors.Is(err, events.ErrConfig) ||
		!strings.Contains(err.Error(), "this one is standalone") {
		t.Errorf("got %v, want ErrConfig about a standalone server", err)
	}
}

// The first start waits for a server that is down. Later starts change the number of replicas of both the stream and
// the lease bucket.
func TestOpen_OneServerDown(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	all := clustered(t)
	var servers []*server.Server
	for i := range all {
		servers = append(servers, start(t, all[i]))
	}
	conn, err := nats.Connect(servers[0].ClientURL(), nats.MaxReconnects(-1), nats.ReconnectWait(10*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	if err != nil {
		t.Fatal(err)
	}

	// Form the cluster, and restart it without its third server.
	awaitCreate(t, js, "waiting for the servers to form a cluster", func(err error) bool { return err == nil })
	for _, s := range servers {
		stop(s)
	}
	start(t, all[0])
	start(t, all[1])
	awaitCreate(t, js, "waiting until the third server is missed", func(err error) bool {
		return strings.Contains(fmt.Sprint(err), "no suitable peers") // as the node's own stream will fail
	})

	opened := make(chan error, 1)
	open := func(replicas int) {
		o := options(conn, "linux", store.Options{})
		o.Replicas = replicas
		j, err := stream.Open(t.Context(), o)
		if err == nil {
			err = errors.Join(awaitReplicas(t, conn, replicas), j.Close())
		}
		opened <- err
	}
	go open(3)
	select {
	case err := <-opened:
		t.Fatalf("Open returned %v with a server down, want it to wait", err)
	case <-time.After(3 * time.Second):
	}

	// With the third server the waiting Open completes. Each later one starts when the previous has closed its journal.
	start(t, all[2])
	for _, replicas := range []int{3, 1, 3} {
		if err := <-opened; err != nil {
			t.Fatal(err)
		}
		go open(replicas)
	}
	if err := <-opened; err != nil {
		t.Error(err)
	}
}

// awaitCreate tries to create a stream with three replicas until wanted accepts the result.
func awaitCreate(t *testing.T, js jetstream.JetStream, what string, wanted func(error) bool) {
	t.Helper()
	_ = within(t, what, func() error {
		for {
			_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "another", Replicas: 3})
			_ = js.DeleteStream(t.Context(), "another")
			if wanted(err) {
				return nil
			}
		}
	})
}

// clustered returns the options of three servers that form a cluster.
func clustered(t *testing.T) (all [3]server.Options) {
	t.Helper()
	var routes []*url.URL
	for i := range all {
		port := needs.Ports(t, 1)
		routes = append(routes, &url.URL{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", port)})
		all[i] = server.Options{ServerName: fmt.Sprint("s", i), Port: needs.Ports(t, 1), JetStream: true, NoSigs: true,
			StoreDir: t.TempDir(), Cluster: server.ClusterOpts{Name: "c", Host: "127.0.0.1", Port: port}}
	}
	for i := range all {
		all[i].Routes = routes
	}
	return all
}

// awaitReplicas waits until both the node's stream and the lease bucket have want replicas.
func awaitReplicas(t *testing.T, conn *nats.Conn, want int) error {
	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, name := range []string{"dht_three_linux", "KV_dht_three"} {
		for got := 0; got != want; {
			s, err := js.Stream(ctx, name)
			if err != nil && ctx.Err() != nil {
				return fmt.Errorf("%s has %d replicas, want %d: %w", name, got, want, err)
			}
			if err == nil {
				got = s.CachedInfo().Config.Replicas
			}
		}
	}
	return nil
}
