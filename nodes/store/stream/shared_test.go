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

// openWithPrefix opens the journal of node linux in the cluster "three", with the given subject prefix.
func openWithPrefix(t *testing.T, conn *nats.Conn, prefix string) (*stream.Journal, *storetest.Harness) {
	t.Helper()
	o := options(conn, "linux", store.Options{})
	o.Subjects, o.Lease = events.NewSubjects(prefix), time.Second
	j, err := stream.Open(t.Context(), o)
	if err != nil {
		t.Fatalf("with prefix %q: %v", prefix, err)
	}
	t.Cleanup(func() { j.Close() })
	return j, storetest.NewHarness(t, j.Journal)
}

// Clusters with the same name but different prefixes can share servers.
func TestNames_Prefix(t *testing.T) {
	conn := serve(t)
	names := []string{"dht_three_linux", "dht_mine_three_linux"}
	for round := range 2 {
		var all []*stream.Journal
		for i, prefix := range []string{"", "mine"} {
			j, h := openWithPrefix(t, conn, prefix)
			all = append(all, j)
			if round > 0 {
				if r, err := j.Get([]byte("k")); err != nil || string(r.Value) != prefix {
					t.Errorf("with prefix %q: got %q, %v; want the prefix as the value", prefix, r.Value, err)
				}
			}
			h.Want(h.Put("k", prefix))
			if j.Name() != "stream "+names[i] {
				t.Errorf("with prefix %q: Name() = %s, want %s", prefix, j.Name(), names[i])
			}
		}
		for _, j := range all {
			if err := j.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Earlier versions left the prefix out of stream names. Such a stream keeps its name, even if it was created by hand,
// and a cluster whose name would collide uses another.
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
		j, h := openWithPrefix(t, conn, prefix)
		h.Want(h.Put("k", prefix))
		if j.Name() != "stream "+want {
			t.Errorf("with prefix %q: Name() = %s, want %s", prefix, j.Name(), want)
		}
	}
}

// A lease that is not renewed counts as expired even if the servers keep it, as they do after their clock is set back.
func TestLease_KeptByServers(t *testing.T) {
	t.Parallel()
	conn := serve(t)
	j, _ := openWithPrefix(t, conn, "")
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	js, _ := jetStream(t, conn)
	leases, err := js.KeyValue(t.Context(), "dht_three")
	if err == nil {
		_, err = leases.Put(t.Context(), "linux", []byte(`{"host":"gone","process":1,"id":"x"}`)) // without a TTL
	}
	if err != nil {
		t.Fatal(err)
	}
	_, h := openWithPrefix(t, conn, "")
	h.Want(h.Put("k", "v"))
}

// If the lease bucket is deleted, the node creates it again and continues.
func TestLease_BucketDeleted(t *testing.T) {
	t.Parallel()
	conn := serve(t)
	j, h := openWithPrefix(t, conn, "")
	before := h.Put("k", "v")
	js, _ := jetStream(t, conn)
	if err := js.DeleteKeyValue(t.Context(), "dht_three"); err != nil {
		t.Fatal(err)
	}
	// Ready alone is not enough: the old lease keeps the node ready until it learns of the new one.
	isRenewed := func() bool {
		leases, err := js.KeyValue(t.Context(), "dht_three")
		if err != nil {
			return false
		}
		lease, err := leases.Get(t.Context(), "linux")
		return err == nil && lease.Revision() > 1
	}
	_ = within(t, "waiting for a lease in a new bucket", func() error {
		for !isRenewed() || j.Ready() != nil {
			<-time.After(time.Millisecond)
		}
		return nil
	})
	h.Want(before)
	h.Want(h.Put("k", "w"))
}

// The journal works within an operator's limits on consumers and message size. Batches are split as needed.
func TestLimits_Servers(t *testing.T) {
	conn := serveWith(t, server.Options{JetStreamLimits: server.JSLimitOpts{MaxRequestBatch: 3}})
	j, h := openWithPrefix(t, conn, "")
	js, natsStream := jetStream(t, conn)
	config := natsStream.CachedInfo().Config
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
	_, h = openWithPrefix(t, conn, "")
	for _, r := range want {
		h.Want(r)
	}
}
