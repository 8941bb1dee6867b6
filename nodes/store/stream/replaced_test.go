package stream

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

func options(t *testing.T) Options {
	t.Helper()
	if testing.Short() {
		t.Skip("takes long")
	}
	s, err := server.NewServer(&server.Options{Port: server.RANDOM_PORT, JetStream: true, StoreDir: t.TempDir(),
		NoSigs: true})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(time.Minute) {
		t.Fatal("the NATS server does not start")
	}
	conn, err := nats.Connect(s.ClientURL())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return Options{Conn: conn, Subjects: events.NewSubjects(""),
		Owner: store.Owner{Cluster: "three", Node: "linux", Map: events.MapID{Epoch: 1, Hash: 0xabc}}}
}

func open(t *testing.T, o Options) (*Journal, *storetest.Harness) {
	t.Helper()
	j, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { j.Close() })
	return j, storetest.NewHarness(t, j.Journal)
}

// expireLease ends the lease of j, as if it had not been renewed in time.
func expireLease(t *testing.T, j *Journal) {
	t.Helper()
	j.log.stop() // the test renews the lease explicitly
	j.log.background.Wait()
	if err := j.log.lease.bucket.Delete(t.Context(), "linux"); err != nil {
		t.Fatal(err)
	}
	j.log.lease.until.Store(0)
}

// compactAll rewrites the live records and purges all older messages.
func compactAll(t *testing.T, j *Journal) {
	t.Helper()
	err := j.log.confirm()
	if err == nil {
		var through uint64
		if through, err = j.log.compactor.rewriteLive(1, j.log.noteAt.Load()-1, 1<<30); err == nil {
			err = j.log.compactor.purge(through)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// Open succeeds even if loading takes longer than the lease lasts.
func TestOpen_LeaseExpiresWhileLoading(t *testing.T) {
	o := options(t)
	j, h := open(t, o)
	want := h.Put("k", "v")
	leases := j.log.lease.bucket
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	expired := false
	o.Now = func() time.Time { // called when loading is complete
		if !expired {
			expired = true
			if err := leases.Delete(t.Context(), "linux"); err != nil {
				t.Error(err)
			}
		}
		return time.Now()
	}
	_, h = open(t, o)
	h.Want(want)
}

// A standby that has missed purged messages reloads the stream from the start.
func TestOpen_StandbyFellBehind(t *testing.T) {
	o := options(t)
	j, h := open(t, o)
	h.Put("gone", "1")
	h.Put("k", "1")
	l := newLog(o) // the standby
	err := l.find(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	followed := l.newJournal()
	if err := l.replay(t.Context(), followed, j.log.last); err != nil {
		t.Fatal(err)
	}
	h.Drop("gone")
	last := h.Put("k", "2")
	compactAll(t, j)
	compactAll(t, j)
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	if err := l.takeLease(t.Context()); err != nil {
		t.Fatal(err)
	}
	if h.Store, err = l.open(t.Context(), followed); err != nil {
		t.Fatal(err)
	}
	defer h.Store.Close()
	h.Want(last)
	h.WantUnknown("gone")
}

// Open names a foreign message in its error, and works once that message is deleted.
func TestOpen_UnreadableMessage(t *testing.T) {
	o := options(t)
	j, h := open(t, o)
	before := h.Put("before", "1")
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	l := j.log
	ack, err := l.js.Publish(t.Context(), l.records(), []byte("what?\n"))
	if err != nil {
		t.Fatal(err)
	}
	hint := fmt.Sprint("rmm dht_three_linux ", ack.Sequence)
	if _, err := Open(t.Context(), o); err == nil || !strings.Contains(err.Error(), hint) {
		t.Fatalf("got %v, want a hint how to delete the message", err)
	}
	if err := l.stream.DeleteMsg(t.Context(), ack.Sequence); err != nil {
		t.Fatal(err)
	}
	_, h = open(t, o)
	h.Want(before)
}

// A process whose lease has expired serves nothing until it has verified that no other process wrote to the stream.
// Here one has, and the check first fails for an unrelated reason.
func TestLease_TakenAgain(t *testing.T) {
	t.Parallel()
	o := options(t)
	old, h := open(t, o)
	h.Put("k", "old")
	expireLease(t, old)
	if old.Ready() == nil {
		t.Error("the journal is ready without a lease")
	}
	other, h := open(t, o)
	h.Put("k", "new")
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	config := old.log.stream.CachedInfo().Config
	config.MaxMsgSize = 10
	if _, err := old.log.js.UpdateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := old.log.extend(t.Context()); err == nil {
			t.Error("the lease was renewed without checking the stream")
		}
		if got, err := old.Get([]byte("k")); !errors.Is(err, events.ErrBusy) {
			t.Errorf("Get = %q, %v; want ErrBusy", got.Value, err)
		}
	}
}

// A process that writes after it has been replaced fails, even if its successor has purged the evidence.
func TestReplaced_Fails(t *testing.T) {
	t.Parallel()
	o := options(t)
	old, h := open(t, o)
	h.Put("k", "old")
	if err := old.log.lease.bucket.Delete(t.Context(), "linux"); err != nil {
		t.Fatal(err)
	}
	other, next := open(t, o)
	next.Put("k", "new")
	compactAll(t, other)
	if err := h.Apply(storetest.Write(events.Record{Key: []byte("k"), Version: h.Clock.Next()})); err == nil {
		t.Error("the replaced process could write, want an error")
	}
	// The purged messages may include the unacknowledged write itself.
	if err := old.log.judge(t.Context(), "mine", context.DeadlineExceeded); !errors.Is(err, events.ErrUnknown) {
		t.Errorf("a pending write: got %v, want ErrUnknown", err)
	}
	select {
	case <-old.Failed():
	case <-time.After(time.Minute):
		t.Error("the replaced journal did not close Failed()")
	}
	if !old.InDoubt() {
		t.Error("InDoubt() = false, so the replaced process would keep serving")
	}
}

// If the acknowledgement is lost, the publisher finds its message in the stream.
func TestPublish_AcknowledgementIsLost(t *testing.T) {
	j, _ := open(t, options(t))
	l, m := j.log, nats.NewMsg(j.log.notes())
	m.Data = []byte("{}")
	m.Header.Set(jetstream.MsgIDHeader, "mine")
	if err := l.try(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	for _, lost := range []error{context.DeadlineExceeded, jetstream.ErrNoStreamResponse} {
		if err := l.judge(t.Context(), "mine", lost); err != nil {
			t.Errorf("after %v: %v", lost, err)
		}
	}
}

// If the stream is full after an attempt has timed out, the outcome is reported as unknown.
func TestPublish_FullAfterATimeout(t *testing.T) {
	j, _ := open(t, options(t))
	late := context.DeadlineExceeded
	j.log.trouble.Store(&late)
	err := j.log.judge(t.Context(), "mine", &jetstream.APIError{Code: 503, ErrorCode: codeStoreFailed})
	if final := (*finalError)(nil); !errors.As(err, &final) || !errors.Is(err, events.ErrUnknown) {
		t.Errorf("got %v, want a final ErrUnknown", err)
	}
}

// The only message that records the stream's owner is not purged before a newer one is stored.
func TestPurge_KeepsMetadata(t *testing.T) {
	o := options(t)
	j, h := open(t, o)
	for i := range 10 {
		h.Put("k", fmt.Sprint(i))
	}
	l := j.log
	limit := func(bytes int64) {
		config := l.stream.CachedInfo().Config
		config.MaxBytes = bytes
		if _, err := l.js.UpdateStream(t.Context(), config); err != nil {
			t.Fatal(err)
		}
	}
	busy, resume := make(chan bool), make(chan bool)
	j.Apply([]events.Change{{Key: []byte("k"), Blind: true, Decide: func(events.Record) (events.Record, bool) {
		close(busy)
		<-resume // blocks the writer while two other requests are queued
		return events.Record{}, false
	}}}, func(error) {})
	<-busy
	limit(1)
	purged, reserved, before := make(chan error, 1), make(chan error, 1), l.wanted.Load()
	j.Reserve(h.Clock.Next(), func(err error) { reserved <- err })
	go func() { _, err := l.compactor.compactSome(true); purged <- err }()
	for l.wanted.Load() == before {
		runtime.Gosched()
	}
	close(resume)
	if err := <-purged; err == nil || <-reserved == nil {
		t.Errorf("compacting a full stream: got %v, want it and the reservation to fail", err)
	}
	limit(-1)
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	_, h = open(t, o)
	if r, err := h.Store.Get([]byte("k")); err != nil || string(r.Value) != "9" {
		t.Errorf("got %s, %v; want 9", r.Value, err)
	}
}

// Compaction right after a batch of many messages loses none of its records.
func TestCompact_KeepsLongBatch(t *testing.T) {
	o := options(t)
	o.Lease = time.Minute // the renewal queues behind the batch, which may outlast the default lease
	j, h := open(t, o)
	var want []events.Record
	var changes []events.Change
	for i := range 24 {
		r := events.Record{Key: fmt.Append(nil, i), Value: make([]byte, 1_000_000), Version: h.Clock.Next()}
		want, changes = append(want, r), append(changes, storetest.Write(r))
	}
	if err := h.Apply(changes...); err != nil {
		t.Fatal(err)
	}
	for more := true; more; {
		var err error
		if more, err = j.log.compactor.compactSome(true); err != nil {
			t.Fatal(err)
		}
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	_, h = open(t, o)
	for _, r := range want {
		h.Want(r)
	}
}

// If another program purges the stream, writes stop. The process keeps running, because it may have the only copy.
func TestStream_Emptied(t *testing.T) {
	j, h := open(t, options(t))
	before := h.Put("k", "v")
	if err := j.log.stream.Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	j.log.fetchStatus(t.Context(), nil)
	err := h.Apply(storetest.Write(events.Record{Key: []byte("k"), Version: h.Clock.Next()}))
	if !errors.Is(err, events.ErrStopped) || !strings.Contains(err.Error(), "purged by another program") {
		t.Errorf("got %v, want ErrStopped with the reason", err)
	}
	h.Want(before)
	select {
	case <-j.Failed():
		t.Error("Failed() is closed, but the process must keep running")
	default:
	}
}
