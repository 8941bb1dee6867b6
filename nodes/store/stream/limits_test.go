package stream_test

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// within fails the test if do does not return within a minute.
func within(t *testing.T, what string, do func() error) error {
	t.Helper()
	done := make(chan error, 1)
	go func() { done <- do() }()
	select {
	case err := <-done:
		return err
	case <-time.After(time.Minute):
		t.Fatalf("%s: timed out", what)
		return nil
	}
}

// A full stream can be opened and read.
func TestOpen_StreamIsFull(t *testing.T) {
	conn := serve(t)
	h := storetest.NewHarness(t, open(t, conn, "linux", store.Options{}))
	want := h.Put("k", "v")
	js, natsStream := jetStream(t, conn)
	info, err := natsStream.Info(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	info.Config.MaxBytes = int64(info.State.Bytes)
	if _, err := js.UpdateStream(t.Context(), info.Config); err != nil {
		t.Fatal(err)
	}
	if err := h.Store.Close(); err != nil {
		t.Fatal(err)
	}
	j := open(t, conn, "linux", store.Options{})
	h.Store = j
	h.Want(want)

	err = j.SetMaps(events.MapID{Epoch: 2}, nil)
	if !errors.Is(err, events.ErrReadOnly) || !j.IsUnwritable() {
		t.Errorf("a new map: %v, and IsUnwritable = %t; want ErrReadOnly and true", err, j.IsUnwritable())
	}
}

// A server without storage left makes the journal read-only, although its error differs from that of a full stream.
func TestAppend_ServerIsFull(t *testing.T) {
	conn := serveWith(t, server.Options{JetStreamMaxStore: 2 << 20})
	h := storetest.NewHarness(t, open(t, conn, "linux", store.Options{}))
	err := within(t, "on a full server", func() (err error) {
		for i := 0; i < 10 && err == nil; i++ {
			r := events.Record{Key: fmt.Append(nil, i), Value: make([]byte, 500_000), Version: h.Clock.Next()}
			err = h.Apply(storetest.Write(r))
		}
		return err
	})
	if !errors.Is(err, events.ErrReadOnly) {
		t.Errorf("got %v, want ErrReadOnly", err)
	}
}

// If the server's maximum payload is small, a value that fits is accepted even with the longest key. A larger one is
// refused.
func TestAppend_ShortMessages(t *testing.T) {
	const maxPayload = 256 << 10
	h := storetest.NewHarness(t, open(t, serveWith(t, server.Options{MaxPayload: maxPayload}),
		"linux", store.Options{}))
	put := func(size int) error {
		r := events.Record{Key: bytes.Repeat([]byte{1}, events.MaxKey), Value: make([]byte, size), Version: h.Clock.Next()}
		return within(t, fmt.Sprint(size, " bytes"), func() error { return h.Apply(storetest.Write(r)) })
	}
	if err := put(maxPayload - 8<<10); err != nil {
		t.Errorf("a value that fits: %v", err)
	}
	if err := put(maxPayload - 1<<10); !errors.Is(err, events.ErrTooLarge) {
		t.Errorf("a value that does not fit: got %v, want ErrTooLarge", err)
	}
}

// Without permission to publish, writes wait and the journal is not ready. They complete when the permission is
// restored.
func TestAppend_PermissionRevoked(t *testing.T) {
	t.Parallel()
	user := func(denied ...string) server.Options {
		return server.Options{Port: server.RANDOM_PORT, JetStream: true, NoSigs: true, Users: []*server.User{{
			Username: "node", Password: "secret",
			Permissions: &server.Permissions{Publish: &server.SubjectPermission{Allow: []string{">"}, Deny: denied}}}}}
	}
	allowed, forbidden := user(), user("dht.journal.>")
	s, conn := run(t, allowed, nats.UserInfo("node", "secret"))
	j := open(t, conn, "linux", store.Options{})
	h := storetest.NewHarness(t, j)
	before := h.Put("k", "v")
	reload := func(o server.Options) {
		o.Port, o.StoreDir = s.Addr().(*net.TCPAddr).Port, filepath.Dir(s.StoreDir())
		if err := s.ReloadOptions(&o); err != nil {
			t.Fatal(err)
		}
	}
	reload(forbidden)
	after := events.Record{Key: []byte("k"), Value: []byte("w"), Version: h.Clock.Next()}
	done := make(chan error, 1)
	j.Apply([]events.Change{storetest.Write(after)}, func(err error) { done <- err })
	if !needs.Poll(needs.Patience, func() bool { return j.Ready() != nil }) {
		t.Fatal("the journal is still ready without permission to publish")
	}
	h.Want(before)
	reload(allowed)
	if err := within(t, "with permission again", func() error { return <-done }); err != nil {
		t.Fatal(err)
	}
	h.Want(after)
}

// A value that cannot be read because the server is unreachable is not treated as corrupt.
func TestGet_Unreachable(t *testing.T) {
	own, err := nats.Connect(serve(t).ConnectedUrl())
	if err != nil {
		t.Fatal(err)
	}
	h := storetest.NewHarness(t, open(t, own, "linux", store.Options{Memory: 1}))
	h.Put("k", "v")
	own.Close()
	err = h.Apply(events.Change{Key: []byte("k"), Decide: func(current events.Record) (events.Record, bool) {
		t.Errorf("Decide was called with %+v, want no call", current)
		return events.Record{}, false
	}})
	if !errors.Is(err, events.ErrUnreachable) {
		t.Errorf("got %v, want ErrUnreachable", err)
	}
}
