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

// within fails the test unless something is done soon: a write must never wait for what cannot come.
func within(t *testing.T, what string, do func() error) error {
	t.Helper()
	done := make(chan error, 1)
	go func() { done <- do() }()
	select {
	case err := <-done:
		return err
	case <-time.After(time.Minute):
		t.Fatalf("%s: no answer", what)
		return nil
	}
}

// TestOpen_StreamIsFull reads what is there.
func TestOpen_StreamIsFull(t *testing.T) {
	conn := serve(t)
	h := storetest.NewHarness(t, open(t, conn, "linux", store.Options{}))
	want := h.Put("k", "v")
	js, held := jetStream(t, conn)
	info, err := held.Info(t.Context())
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
	h.Store = open(t, conn, "linux", store.Options{})
	h.Want(want)
}

// TestAppend_ServerIsFull: a server without room refuses in other words than a stream that has reached its limit.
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
		t.Errorf("got %v", err)
	}
}

// TestAppend_ShortMessages: servers may take less than a long value; what fits does with the longest key.
func TestAppend_ShortMessages(t *testing.T) {
	const most = 256 << 10
	h := storetest.NewHarness(t, open(t, serveWith(t, server.Options{MaxPayload: most}), "linux", store.Options{}))
	put := func(size int) error {
		r := events.Record{Key: bytes.Repeat([]byte{1}, events.MaxKey), Value: make([]byte, size), Version: h.Clock.Next()}
		return within(t, fmt.Sprint(size, " bytes"), func() error { return h.Apply(storetest.Write(r)) })
	}
	if err := put(most - 8<<10); err != nil {
		t.Errorf("what fits: %v", err)
	}
	if err := put(most - 1<<10); !errors.Is(err, events.ErrTooLarge) {
		t.Errorf("what does not: %v", err)
	}
}

// TestAppend_PermissionTakenAway: writes wait, the node says so, and goes on when it may write again.
func TestAppend_PermissionTakenAway(t *testing.T) {
	t.Parallel()
	user := func(denied ...string) server.Options {
		return server.Options{Port: server.RANDOM_PORT, JetStream: true, NoSigs: true, Users: []*server.User{{
			Username: "node", Password: "secret",
			Permissions: &server.Permissions{Publish: &server.SubjectPermission{Allow: []string{">"}, Deny: denied}}}}}
	}
	may, mayNot := user(), user("dht.journal.>")
	s, conn := run(t, may, nats.UserInfo("node", "secret"))
	j := open(t, conn, "linux", store.Options{})
	h := storetest.NewHarness(t, j)
	before := h.Put("k", "v")
	reload := func(o server.Options) {
		o.Port, o.StoreDir = s.Addr().(*net.TCPAddr).Port, filepath.Dir(s.StoreDir())
		if err := s.ReloadOptions(&o); err != nil {
			t.Fatal(err)
		}
	}
	reload(mayNot)
	after := events.Record{Key: []byte("k"), Value: []byte("w"), Version: h.Clock.Next()}
	done := make(chan error, 1)
	j.Apply([]events.Change{storetest.Write(after)}, func(err error) { done <- err })
	if !needs.Poll(needs.Patience, func() bool { return j.Ready() != nil }) {
		t.Fatal("it says that it is ready")
	}
	h.Want(before)
	reload(may)
	if err := within(t, "with permission again", func() error { return <-done }); err != nil {
		t.Fatal(err)
	}
	h.Want(after)
}

// TestGet_Unreachable: what cannot be read now is not damaged.
func TestGet_Unreachable(t *testing.T) {
	own, err := nats.Connect(serve(t).ConnectedUrl())
	if err != nil {
		t.Fatal(err)
	}
	h := storetest.NewHarness(t, open(t, own, "linux", store.Options{Memory: 1}))
	h.Put("k", "v")
	own.Close()
	err = h.Apply(events.Change{Key: []byte("k"), Decide: func(current events.Record) (events.Record, bool) {
		t.Errorf("it is decided on %+v", current)
		return events.Record{}, false
	}})
	if !errors.Is(err, events.ErrUnreachable) {
		t.Errorf("got %v", err)
	}
}
