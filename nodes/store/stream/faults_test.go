package stream_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats-server/v2/server/ats"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
	"dht/nodes/store/stream"
)

func jetStream(t *testing.T, conn *nats.Conn) (jetstream.JetStream, jetstream.Stream) {
	t.Helper()
	js, err := jetstream.New(conn)
	if err != nil {
		t.Fatal(err)
	}
	s, err := js.Stream(t.Context(), stream.Name("three", "linux"))
	if err != nil {
		t.Fatal(err)
	}
	return js, s
}

// After reopening, the journal has every kind of record, and its metadata.
func TestOpen_Reopen(t *testing.T) {
	conn := serve(t)
	h := storetest.NewHarness(t, open(t, conn, "linux", store.Options{}))
	long := strings.Repeat("long", events.MaxValue/4)
	want := []events.Record{h.Put("a", "1"), h.Put("b", long), h.PutUntil("c", "3", 1000*time.Hour), h.Delete("d")}
	h.Put("e", "5")
	h.Drop("e")
	var changes []events.Change // too large for one message
	for i := range 5 {
		r := events.Record{Key: fmt.Append(nil, "long", i), Value: []byte(long), Version: h.Clock.Next()}
		want, changes = append(want, r), append(changes, storetest.Write(r))
	}
	reserved := h.Clock.Next()
	if err := errors.Join(h.Apply(changes...), h.Reserve(reserved), h.Store.Close()); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		s := open(t, conn, "linux", store.Options{})
		h.Store = s
		for _, r := range want {
			h.Want(r)
		}
		h.WantUnknown("e")
		if got := want[len(want)-1].Version; s.Newest() != got || s.Reserved() != reserved {
			t.Errorf("newest %v, want %v; reserved %v, want %v", s.Newest(), got, s.Reserved(), reserved)
		}
		s.Close()
	}
}

// A batch that was interrupted between two of its messages was never acknowledged, and is ignored.
func TestOpen_IgnoresIncompleteBatch(t *testing.T) {
	conn := serve(t)
	h := storetest.NewHarness(t, open(t, conn, "linux", store.Options{}))
	first := h.Put("k", "first")
	if err := h.Store.Close(); err != nil {
		t.Fatal(err)
	}
	js, _ := jetStream(t, conn)
	publish := func(value, part string) events.Record {
		r := events.Record{Key: []byte(value), Value: []byte(value), Version: h.Clock.Next()}
		a := events.Answer{Status: events.StatusFound, Key: r.Key, Value: r.Value, Version: r.Version}
		m := nats.NewMsg(events.NewSubjects("").Journal("linux"))
		m.Data = events.AppendAnswers(nil, a)
		if part != "" {
			m.Header.Set("Dht-Part", part)
		}
		if _, err := js.PublishMsg(t.Context(), m); err != nil {
			t.Fatal(err)
		}
		return r
	}
	publish("lost1", "1/2")
	whole := []events.Record{first, publish("one", "1/2"), publish("two", "2/2"), publish("alone", "")}
	publish("lost2", "2/2")
	publish("lost3", "1/3")
	publish("lost4", "2/3")
	h.Store = open(t, conn, "linux", store.Options{})
	for _, r := range whole {
		h.Want(r)
	}
	if keys := h.Keys(""); keys != "alone k one two" {
		t.Errorf("got the keys %s, want those of the complete batches", keys)
	}
}

// Opening a stream stops its previous writer, whose writes then fail with the reason.
func TestOpen_StopsPreviousWriter(t *testing.T) {
	t.Parallel()
	conn := serve(t)
	old := open(t, conn, "linux", store.Options{})
	h := storetest.NewHarness(t, old)
	before := h.Put("k", "old")
	js, _ := jetStream(t, conn)
	leases, err := js.KeyValue(t.Context(), "dht_three")
	if err == nil {
		err = leases.Delete(t.Context(), "linux") // as if it had not been renewed in time
	}
	if err != nil {
		t.Fatal(err)
	}
	o := options(conn, "linux", store.Options{})
	o.Lease = time.Second // Open waits this long
	next, err := stream.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer next.Close()
	h.Store = next
	h.Want(before)
	after := h.Put("k", "new")
	zombie := storetest.NewHarness(t, old)
	err = zombie.Apply(storetest.Write(events.Record{Key: []byte("k"), Value: []byte("late"), Version: h.Clock.Next()}))
	if !errors.Is(err, events.ErrStopped) ||
		!strings.Contains(err.Error(), "another process is writing to stream dht_three_linux") {
		t.Errorf("a write by the old process: got %v, want ErrStopped with the reason", err)
	}
	select {
	case <-old.Failed():
	case <-time.After(needs.Patience):
		t.Error("the old journal did not close Failed()")
	}
	h.Want(after)
	h.Want(h.Put("k", "newer"))
}

func TestOpen_AnotherOwner(t *testing.T) {
	conn := serve(t)
	open(t, conn, "linux", store.Options{}).Close()
	o := stream.Options{Conn: conn, Subjects: events.NewSubjects(""),
		Owner: store.Owner{Cluster: "three", Node: "linux", Map: events.MapID{Epoch: 1, Hash: 0xdef}}}
	if _, err := stream.Open(t.Context(), o); !errors.Is(err, events.ErrWrongFolder) {
		t.Errorf("got %v, want %v", err, events.ErrWrongFolder)
	}
}

// A write that does not fit into the stream is refused without other effects. Writes resume when the limit is raised.
func TestAppend_StreamIsFull(t *testing.T) {
	conn := serve(t)
	s := open(t, conn, "linux", store.Options{})
	h := storetest.NewHarness(t, s)
	before := h.Put("k", "v")
	js, natsStream := jetStream(t, conn)
	config := natsStream.CachedInfo().Config
	limit := func(bytes int64) {
		config.MaxBytes = bytes
		if _, err := js.UpdateStream(t.Context(), config); err != nil {
			t.Fatal(err)
		}
	}
	limit(10_000)
	long := events.Record{Key: []byte("long"), Value: make([]byte, 20_000), Version: h.Clock.Next()}
	if err := h.Apply(storetest.Write(long)); !errors.Is(err, events.ErrReadOnly) || s.Ready() == nil {
		t.Fatalf("on a full stream: Apply = %v, Ready = %v; want ErrReadOnly", err, s.Ready())
	}
	h.Want(before)
	h.WantUnknown("long")
	limit(-1)
	if err := h.Apply(storetest.Write(long)); err != nil || s.Ready() != nil {
		t.Fatalf("without the limit: Apply = %v, Ready = %v; want nil", err, s.Ready())
	}
	h.Want(long)
}

// If the stream is deleted or replaced, writes stop. The process keeps running, because it may have the only copy left.
func TestAppend_StreamIsGone(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(context.Context, jetstream.JetStream, jetstream.StreamConfig) error{
		"was deleted, with a subscriber": func(
			ctx context.Context, js jetstream.JetStream, c jetstream.StreamConfig) error {
			_, err := js.Conn().SubscribeSync("dht.>") // prevents an immediate "no responders" error
			return errors.Join(err, js.DeleteStream(ctx, c.Name))
		},
		"was deleted": func(ctx context.Context, js jetstream.JetStream, c jetstream.StreamConfig) error {
			return js.DeleteStream(ctx, c.Name)
		},
		"was replaced": func(ctx context.Context, js jetstream.JetStream, c jetstream.StreamConfig) error {
			err := js.DeleteStream(ctx, c.Name)
			_, createErr := js.CreateStream(ctx, c)
			return errors.Join(err, createErr)
		},
	} {
		t.Run(name, func(t *testing.T) {
			conn := serve(t)
			s := open(t, conn, "linux", store.Options{})
			h := storetest.NewHarness(t, s)
			before := h.Put("k", "v")
			js, natsStream := jetStream(t, conn)
			if err := damage(t.Context(), js, natsStream.CachedInfo().Config); err != nil {
				t.Fatal(err)
			}
			err := h.Apply(storetest.Write(events.Record{Key: []byte("k"), Version: h.Clock.Next()}))
			want, _, _ := strings.Cut(name, ",")
			if !errors.Is(err, events.ErrStopped) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want ErrStopped with the reason", err)
			}
			h.Want(before)
			select {
			case <-s.Failed():
				t.Error("Failed() is closed, but the process must keep running")
			default:
			}
		})
	}
}

// The stream stays small while a few keys are overwritten repeatedly and others never change.
func TestCompact_KeepsTheStreamSmall(t *testing.T) {
	conn := serve(t)
	h := storetest.NewHarness(t, nil)
	h.Store = open(t, conn, "linux", store.Options{KeepDeleted: time.Minute, Now: h.Now})
	h.Store.Forget(events.LastAt(h.Now().Add(time.Hour)))
	want := map[string]events.Record{}
	for i := range 50 {
		key := fmt.Sprint("stays", i)
		want[key] = h.Put(key, strings.Repeat("x", 10_000))
	}
	for i := range 200 {
		key := fmt.Sprint("goes", i)
		h.Put(key, "v")
		h.Delete(key)
	}
	h.Advance(time.Hour)
	_, natsStream := jetStream(t, conn)
	value := string(bytes.Repeat([]byte("y"), 100_000))
	written := 0
	for i := range 400 {
		key := fmt.Sprint("changes", i%10)
		want[key] = h.Put(key, value)
		written += len(value)
	}
	live := h.Store.Stats().Bytes
	needs.Eventually(t, func() error {
		info, err := natsStream.Info(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if int64(info.State.Bytes) < live*5/2+16<<20 {
			return nil
		}
		return fmt.Errorf("the stream still has %d bytes for %d live bytes", info.State.Bytes, live)
	})
	if written < 30<<20 {
		t.Fatal("the test wrote too little to trigger compaction")
	}
	newest := h.Store.Newest()
	if err := h.Store.Close(); err != nil {
		t.Fatal(err)
	}
	h.Store = open(t, conn, "linux", store.Options{})
	for _, r := range want {
		h.Want(r)
	}
	if h.Store.Newest() != newest {
		t.Errorf("the newest version is %v, was %v", h.Store.Newest(), newest)
	}
	records, _, err := h.Store.Scan(nil, 1000)
	if err != nil || len(records) > len(want) {
		t.Errorf("%d records are left, %v; want the tombstones removed", len(records), err)
	}
}

// A second process with the same node name is refused, and does not disturb the first.
func TestOpen_InUse(t *testing.T) {
	t.Parallel()
	conn := serve(t)
	h := storetest.NewHarness(t, open(t, conn, "linux", store.Options{}))
	_, err := stream.Open(t.Context(), options(conn, "linux", store.Options{}))
	if !errors.Is(err, events.ErrLocked) || !strings.Contains(err.Error(), "node linux runs on") {
		t.Errorf("got %v, want ErrLocked with the holder's location", err)
	}
	h.Want(h.Put("k", "v"))
}

func deleteConsumers(t *testing.T, conn *nats.Conn) {
	t.Helper()
	_, natsStream := jetStream(t, conn)
	names := natsStream.ConsumerNames(t.Context())
	for name := range names.Name() {
		if err := natsStream.DeleteConsumer(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
	if names.Err() != nil {
		t.Fatal(names.Err())
	}
}

// A standby takes over with all writes as soon as the active process stops or is disconnected.
func TestOpen_Standby(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	ats.Register() // JetStream's global clock goroutine would keep virtual time from advancing, so start it outside
	defer ats.Unregister()
	for _, cutOff := range []bool{false, true} {
		t.Run(fmt.Sprint("cutOff=", cutOff), func(t *testing.T) {
			needs.VirtualTime(t, func(t *testing.T) {
				s, conn := run(t, server.Options{DontListen: true})
				standby := make(chan *store.Journal)
				own, err := nats.Connect("", nats.InProcessServer(s))
				if err != nil {
					t.Fatal(err)
				}
				defer own.Close()
				o := options(own, "linux", store.Options{})
				o.Lease = 0 // the default
				active, err := stream.Open(t.Context(), o)
				if err != nil {
					t.Fatal(err)
				}
				defer active.Close()
				h := storetest.NewHarness(t, active)
				want := []events.Record{h.Put("before", "1")}
				o = options(conn, "linux", store.Options{Memory: 1})
				o.Standby, o.Lease = true, 0
				go func() {
					j, err := stream.Open(t.Context(), o)
					if err != nil {
						t.Error(err)
					}
					standby <- j.Journal
				}()
				for i := range 100 {
					want = append(want, h.Put(fmt.Sprint("k", i%70), strings.Repeat("v", i)))
					if i == 50 {
						deleteConsumers(t, conn) // the standby must create a new consumer
					}
				}
				want = want[len(want)-70:]
				select {
				case <-standby:
					t.Fatal("the standby took over while the active process was running")
				default:
				}
				begun := time.Now()
				if cutOff {
					own.Close()
				} else if err := active.Close(); err != nil {
					t.Fatal(err)
				}
				h.Store = <-standby
				if took := time.Since(begun); took > 5*time.Second {
					t.Errorf("the takeover took %v, want at most 5s", took)
				}
				for _, r := range want {
					h.Want(r)
				}
				h.Want(h.Put("k1", "after"))
				if _, err := active.Get([]byte("k1")); err == nil {
					t.Error("the old process still serves reads")
				}
				if err := h.Store.Close(); err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}
