package stream_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
	"dht/nodes/store/stream"
)

// openBy opens the journal of node linux of a cluster called three, apart from others by its prefix.
func openBy(t *testing.T, conn *nats.Conn, prefix string) (*stream.Journal, *storetest.Harness) {
	t.Helper()
	o := options(conn, "linux", store.Options{})
	o.Subjects, o.Lease = events.NewSubjects(prefix), time.Second
	j, err := stream.Open(t.Context(), o)
	if err != nil {
		t.Fatalf("by prefix %q: %v", prefix, err)
	}
	t.Cleanup(func() { j.Close() })
	return j, storetest.NewHarness(t, j.Journal)
}

// TestNames_Prefix: clusters of one name may be on the same servers, whoever comes first.
func TestNames_Prefix(t *testing.T) {
	conn := serve(t)
	names := []string{"dht_three_linux", "dht_mine_three_linux"}
	for round := range 2 {
		var all []*stream.Journal
		for i, prefix := range []string{"", "mine"} {
			j, h := openBy(t, conn, prefix)
			all = append(all, j)
			if round > 0 {
				if r, err := j.Get([]byte("k")); err != nil || string(r.Value) != prefix {
					t.Errorf("by prefix %q there is %q, %v", prefix, r.Value, err)
				}
			}
			h.Want(h.Put("k", prefix))
			if j.Name() != "stream "+names[i] {
				t.Errorf("by prefix %q it is %s, want %s", prefix, j.Name(), names[i])
			}
		}
		for _, j := range all {
			if err := j.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestNames_Older: earlier versions left the prefix out. Their streams go on under their names, also those that somebody
// has made by hand, and others make way.
func TestNames_Older(t *testing.T) {
	conn := serve(t)
	js, err := jetstream.New(conn)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "dht_three_linux",
		Subjects: []string{"mine.journal.linux.*"}}); err != nil {
		t.Fatal(err)
	}
	for prefix, want := range map[string]string{"mine": "dht_three_linux", "": "dht_dht_three_linux"} {
		j, h := openBy(t, conn, prefix)
		h.Want(h.Put("k", prefix))
		if j.Name() != "stream "+want {
			t.Errorf("by prefix %q it is %s, want %s", prefix, j.Name(), want)
		}
	}
}

// TestLease_NeverEnds: a lease that nobody renews is over, though the servers keep it, as when their clock was set back.
func TestLease_NeverEnds(t *testing.T) {
	t.Parallel()
	conn := serve(t)
	j, _ := openBy(t, conn, "")
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	js, _ := jetStream(t, conn)
	leases, err := js.KeyValue(t.Context(), "dht_three")
	if err == nil {
		_, err = leases.Put(t.Context(), "linux", []byte(`{"host":"gone","process":1,"id":"x"}`)) // for ever
	}
	if err != nil {
		t.Fatal(err)
	}
	_, h := openBy(t, conn, "")
	h.Want(h.Put("k", "v"))
}

// TestLease_BucketDeleted: the bucket of leases is made again, and the node goes on.
func TestLease_BucketDeleted(t *testing.T) {
	t.Parallel()
	conn := serve(t)
	j, h := openBy(t, conn, "")
	before := h.Put("k", "v")
	js, _ := jetStream(t, conn)
	if err := js.DeleteKeyValue(t.Context(), "dht_three"); err != nil {
		t.Fatal(err)
	}
	// The server has the new lease before the node hears so, and until then the node is ready by its old one.
	isRenewed := func() bool {
		leases, err := js.KeyValue(t.Context(), "dht_three")
		if err != nil {
			return false
		}
		lease, err := leases.Get(t.Context(), "linux")
		return err == nil && lease.Revision() > 1
	}
	_ = within(t, "the lease is taken in a new bucket", func() error {
		for !isRenewed() || j.Ready() != nil {
			<-time.After(time.Millisecond)
		}
		return nil
	})
	h.Want(before)
	h.Want(h.Put("k", "w"))
}

// TestLimits_Servers: who runs the servers may have limits for whoever reads, and for messages. Writes that share one go
// apart then.
func TestLimits_Servers(t *testing.T) {
	conn := serveWith(t, server.Options{JetStreamLimits: server.JSLimitOpts{MaxRequestBatch: 3}})
	j, h := openBy(t, conn, "")
	js, held := jetStream(t, conn)
	config := held.CachedInfo().Config
	config.MaxMsgSize = 50_000
	config.ConsumerLimits.InactiveThreshold = time.Second
	if _, err := js.UpdateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	var want []events.Record
	var changes []events.Change
	for i := range 20 {
		r := events.Record{Key: fmt.Append(nil, i), Value: bytes.Repeat([]byte{'x'}, 20_000), Version: h.Clock.Next()}
		want, changes = append(want, r), append(changes, storetest.Write(r))
	}
	if err := h.Apply(slices.Clone(changes)...); err != nil {
		t.Fatal(err)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	_, h = openBy(t, conn, "")
	for _, r := range want {
		h.Want(r)
	}
}
