package coordinator_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/nodetest"
)

// A get that is sent twice, here because of the memory limit, does not return a newer value than a later get in the
// same pipeline.
func TestBatch_GetsNeverGoBack(t *testing.T) {
	for _, newer := range []string{"new", strings.Repeat("new", 10_000)} {
		b := newFixture(t, nodetest.NewCluster(t, nodetest.Three(1, 1)))
		set := func(key, value string) {
			other := b.batch()
			other.Submit(events.OpPut, put(key, value))
			b.want("put", outcomes(other), "stored mac")
		}
		set("m1", strings.Repeat("x", 600_000))
		set("m2", strings.Repeat("x", 600_000))
		batch := b.batch()
		batch.Submit(events.OpGet, put("m1", ""))
		batch.Submit(events.OpGet, put("m2", ""))
		batch.Submit(events.OpGet, events.Request{Key: []byte("m2"), Head: true})
		batch.Wait()
		set("m2", newer)
		first, errFirst := batch.Outcome(1)
		second, errSecond := batch.Outcome(2)
		if err := errors.Join(errFirst, errSecond); err != nil || string(first.Value) != newer {
			t.Fatalf("the first get returns %d bytes, %v", len(first.Value), err)
		}
		if second.Version != first.Version || second.Bytes != int64(len(newer)) {
			t.Errorf("the second get finds %d bytes, the first one %d", second.Bytes, len(newer))
		}
	}
}

// With one copy, requests wait in order for an intent that is left over from a map with several copies.
func TestBatch_IntentsLeftToOneCopy(t *testing.T) {
	for _, writes := range []int{decidedAfter - 1, decidedAfter} {
		synctest.Test(t, func(t *testing.T) {
			l := newLedger(t)
			_ = l.commit(l.changes(), writes)
			l.Change(nodetest.Three(2, 1))
			l.start()
			l.dropMisplaced()
			if stale := l.Nodes["mac"].StaleIntents(); len(stale) != 0 {
				t.Errorf("StaleIntents() = %q, want none, since the transaction may be running", stale)
			}
			batch := l.engines["linux"].NewBatch(func() {}, func() {})
			batch.Submit(events.OpGet, put("l1", ""))
			batch.Submit(events.OpPut, put("m1", "first"))
			batch.Submit(events.OpPut, put("m1", "second"))
			batch.Submit(events.OpGet, put("m1", ""))
			want := "linux=" + valuesAfter(writes)[:3] + ", stored mac, stored mac, mac=second"
			if got := outcomes(batch); got != want {
				t.Errorf("outcomes: %s, want %s", got, want)
			}
		})
	}
}

// A lock that times out aborts the transaction. It is not reported as a conflict with another client.
func TestCommit_LockTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLedger(t)
		if err := l.commit(l.changes(), 1); !errors.Is(err, coordinator.ErrAborted) {
			t.Errorf("commit returned %v, want ErrAborted", err)
		}
	})
}
