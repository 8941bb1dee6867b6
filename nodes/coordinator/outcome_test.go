package coordinator_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
)

const (
	manyKeys  = 320
	roundTrip = 10 * time.Millisecond
)

func keyOfMany(i int) string { return fmt.Sprint("a", i) }

// withManyKeys returns a cluster with three copies of many keys whose first owner is android. Each key is its own
// value.
func withManyKeys(t *testing.T) *engines {
	e := newEngines(t, nodetest.Three(1, 3))
	for i := range manyKeys {
		e.want(t, "linux", events.OpPut, put(keyOfMany(i), keyOfMany(i)), "stored")
	}
	synctest.Wait() // for the last copies
	e.delay.Store(int64(roundTrip))
	return e
}

// getManyKeys gets all keys in one batch, and checks that each value is the key plus suffix. The batch must take more
// than one round trip, but far fewer than one per key.
func getManyKeys(t *testing.T, e *engines, suffix string) {
	t.Helper()
	batch, begun := e.byName["linux"].NewBatch(func() {}, func() {}), time.Now()
	defer batch.Reset()
	for i := range manyKeys {
		batch.Submit(events.OpGet, put(keyOfMany(i), ""))
	}
	batch.Wait()
	for i := range manyKeys {
		if a, err := batch.Outcome(i); err != nil || string(a.Value) != keyOfMany(i)+suffix {
			t.Fatalf("%s is %q, %v", keyOfMany(i), a.Value, err)
		}
	}
	if trips := time.Since(begun) / roundTrip; trips < 2 || trips > manyKeys/2 {
		t.Errorf("%d gets took %d round trips", manyKeys, trips)
	}
}

func TestBatch_GetsWithUnresponsiveOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := withManyKeys(t)
		e.stop("android")
		getManyKeys(t, e, "")
	})
}

func TestBatch_GetsWhereOwnersDiffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := withManyKeys(t)
		// Each round must get the memory for values back.
		for _, suffix := range []string{" once", " twice", " thrice"} {
			e.Advance(time.Second) // so that versions are above all promises
			for i := range manyKeys {
				newer := put(keyOfMany(i), keyOfMany(i)+suffix)
				newer.Version = e.Nodes["linux"].Clock.Next()
				for _, name := range []string{"linux", "mac"} {
					e.Nodes[name].Do(events.OpAccept, []events.Request{newer}, func([]events.Answer) {})
				}
			}
			synctest.Wait()
			getManyKeys(t, e, suffix)
		}
	})
}
