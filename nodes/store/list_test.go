package store_test

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// While other goroutines put and drop keys, a listing is sorted, has no duplicates, and includes every key that exists
// throughout. Two listings run at a time.
func TestList_DuringWrites(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	const writers = 4
	each := needs.Many(600)
	h := storetest.NewHarness(t, open(t, "data", store.Options{FS: storetest.NewDisk()}))
	var written [writers]atomic.Int64
	var group sync.WaitGroup
	for w := range writers {
		group.Go(func() {
			for i := range each {
				key := func(i int) []byte { return fmt.Appendf(nil, "%03d/%d", i*7919%1000, i*writers+w) }
				changes := []events.Change{storetest.Write(events.Record{Key: key(i), Version: h.Clock.Next()})}
				if i%3 == 2 { // drops the previous key, which was not counted
					changes = append(changes, storetest.Write(events.Record{Key: key(i - 1)}))
				}
				if err := h.Apply(changes...); err != nil {
					t.Error(err)
					return
				}
				if i%3 != 1 {
					written[w].Add(1)
				}
			}
		})
	}
	done := make(chan struct{})
	go func() { group.Wait(); close(done) }()
	var listers sync.WaitGroup
	for range 2 {
		listers.Go(func() { listUntil(t, h.Store, done, written[:]) })
	}
	listers.Wait()
}

// listUntil lists repeatedly until done is closed, and then once more.
func listUntil(t *testing.T, s storetest.Store, done <-chan struct{}, written []atomic.Int64) {
	for finished := false; !finished; {
		select {
		case <-done:
			finished = true
		default:
		}
		atLeast := int64(0)
		for w := range written {
			atLeast += written[w].Load()
		}
		keys, _, err := s.List(nil, nil, 1<<30)
		if err != nil || int64(len(keys)) < atLeast {
			t.Errorf("listed %d keys, %v; want at least %d", len(keys), err, atLeast)
			return
		}
		sorted := slices.IsSortedFunc(keys, func(a, b events.KeyInfo) int {
			return max(-1, 2*bytes.Compare(a.Key, b.Key)-1) // the same key twice is out of order
		})
		if !sorted || finished && int64(len(keys)) != atLeast {
			t.Errorf("listed %d keys, want %d; sorted = %v", len(keys), atLeast, sorted)
			return
		}
	}
}
