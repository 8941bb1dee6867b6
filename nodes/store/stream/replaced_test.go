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
	return Options{Conn: conn, Subjects: events.NewSubjects(""), Options: store.Options{
		Owner: store.Owner{Cluster: "three", Node: "linux", Map: events.MapID{Epoch: 1, Hash: 0xabc}}}}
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

// lapse lets the lease of j end, as when it could not be renewed in time.
func lapse(t *testing.T, j *Journal) {
	t.Helper()
	j.log.stop() // the test renews it itself
	j.log.background.Wait()
	if err := j.log.lease.bucket.Delete(t.Context(), "linux"); err != nil {
		t.Fatal(err)
	}
	j.log.lease.until.Store(0)
}

// cleanAll purges all that is there, and writes anew what stands.
func cleanAll(t *testing.T, j *Journal) {
	t.Helper()
	err := j.log.confirm()
	if err == nil {
		var through uint64
		if through, err = j.log.cleaner.renew(1, j.log.noteAt.Load()-1, 1<<30); err == nil {
			err = j.log.cleaner.purge(through)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestOpen_LeaseEndsMeanwhile: loading may take longer than a lease lasts.
func TestOpen_LeaseEndsMeanwhile(t *testing.T) {
	o := options(t)
	j, h := open(t, o)
	want := h.Put("k", "v")
	leases := j.log.lease.bucket
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	ended := false
	o.Now = func() time.Time { // is asked when all is read
		if !ended {
			ended = true
			if err := leases.Delete(t.Context(), "linux"); err != nil {
				t.Error(err)
			}
		}
		return time.Now()
	}
	_, h = open(t, o)
	h.Want(want)
}

// TestOpen_FollowedTooSlowly: whoever stood by, and did not read what was purged meanwhile, begins anew.
func TestOpen_FollowedTooSlowly(t *testing.T) {
	o := options(t)
	j, h := open(t, o)
	h.Put("gone", "1")
	h.Put("k", "1")
	l := newLog(o) // stands by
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
	cleanAll(t, j)
	cleanAll(t, j)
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

// TestOpen_UnreadableMessage: what somebody else has written there is named, and may be deleted.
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
		t.Fatalf("got %v", err)
	}
	if err := l.stream.DeleteMsg(t.Context(), ack.Sequence); err != nil {
		t.Fatal(err)
	}
	_, h = open(t, o)
	h.Want(before)
}

// TestLease_TakenAgain: a process whose lease had ended answers nothing before the stream has shown that nobody wrote
// there. Here somebody has, and the stream refuses for another reason first.
func TestLease_TakenAgain(t *testing.T) {
	t.Parallel()
	o := options(t)
	old, h := open(t, o)
	h.Put("k", "old")
	lapse(t, old)
	if old.Ready() == nil {
		t.Error("without a lease it says that it is ready")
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
			t.Error("the lease is renewed without a look at the stream")
		}
		if got, err := old.Get([]byte("k")); !errors.Is(err, events.ErrBusy) {
			t.Errorf("it answers %q, %v", got.Value, err)
		}
	}
}

// TestReplaced_Ends: a process that writes when another one has taken its place is to end, also where that one has
// purged what would show it.
func TestReplaced_Ends(t *testing.T) {
	t.Parallel()
	o := options(t)
	old, h := open(t, o)
	h.Put("k", "old")
	if err := old.log.lease.bucket.Delete(t.Context(), "linux"); err != nil {
		t.Fatal(err)
	}
	other, next := open(t, o)
	next.Put("k", "new")
	cleanAll(t, other)
	if err := h.Apply(storetest.Write(events.Record{Key: []byte("k"), Version: h.Clock.Next()})); err == nil {
		t.Error("it writes")
	}
	// What was purged may have been the very write that was not acknowledged.
	if err := old.log.judge(t.Context(), "mine", context.DeadlineExceeded); !errors.Is(err, events.ErrUnknown) {
		t.Errorf("who waits for a write is told %v", err)
	}
	select {
	case <-old.Failed():
	case <-time.After(time.Minute):
		t.Error("it does not ask for its end")
	}
	if !old.InDoubt() {
		t.Error("it would go on to answer")
	}
}

// TestPublish_AcknowledgementIsLost: the message is found in the stream.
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

// TestPublish_FullAfterATimeout: nobody knows what became of the first try, and that is what writers hear.
func TestPublish_FullAfterATimeout(t *testing.T) {
	j, _ := open(t, options(t))
	late := context.DeadlineExceeded
	j.log.trouble.Store(&late)
	err := j.log.judge(t.Context(), "mine", &jetstream.APIError{Code: 503, ErrorCode: codeStoreFailed})
	if final := (*finalError)(nil); !errors.As(err, &final) || !errors.Is(err, events.ErrUnknown) {
		t.Errorf("got %v", err)
	}
}

// TestPurge_KeepsANote: the only message that says whose the stream is does not go before another one is there.
func TestPurge_KeepsANote(t *testing.T) {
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
	busy, on := make(chan bool), make(chan bool)
	j.Apply([]events.Change{{Key: []byte("k"), Blind: true, Decide: func(events.Record) (events.Record, bool) {
		close(busy)
		<-on // the writer is busy while two others queue
		return events.Record{}, false
	}}}, func(error) {})
	<-busy
	limit(1)
	purged, reserved, before := make(chan error, 1), make(chan error, 1), l.wanted.Load()
	j.Reserve(h.Clock.Next(), func(err error) { reserved <- err })
	go func() { _, err := l.cleaner.cleanSome(true); purged <- err }()
	for l.wanted.Load() == before {
		runtime.Gosched()
	}
	close(on)
	if err := <-purged; err == nil || <-reserved == nil {
		t.Errorf("purged: %v", err)
	}
	limit(-1)
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	_, h = open(t, o)
	if r, err := h.Store.Get([]byte("k")); err != nil || string(r.Value) != "9" {
		t.Errorf("it has %s, %v", r.Value, err)
	}
}

// TestClean_LeavesABatchThatIsWritten: the cleaner comes by while a long batch is under way.
func TestClean_LeavesABatchThatIsWritten(t *testing.T) {
	o := options(t)
	o.Lease = time.Minute // its renewal waits behind the batch, on a busy machine for longer than the usual lease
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
		if more, err = j.log.cleaner.cleanSome(true); err != nil {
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

// TestStream_Emptied: writes end when somebody has purged what is there, but the process may have the only copy.
func TestStream_Emptied(t *testing.T) {
	j, h := open(t, options(t))
	before := h.Put("k", "v")
	if err := j.log.stream.Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	j.log.fetchStatus(t.Context(), nil)
	err := h.Apply(storetest.Write(events.Record{Key: []byte("k"), Version: h.Clock.Next()}))
	if !errors.Is(err, events.ErrStopped) || !strings.Contains(err.Error(), "purged by another program") {
		t.Errorf("got %v", err)
	}
	h.Want(before)
	select {
	case <-j.Failed():
		t.Error("the process is to end")
	default:
	}
}
