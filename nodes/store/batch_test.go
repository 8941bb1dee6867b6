package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// A batch is limited in bytes, because it is held in memory twice. The test queues many large values while the writer
// goroutine is blocked.
func TestJournal_LimitsBatchSize(t *testing.T) {
	needs.Speed(t)
	const count, maxBatch = 24, 16<<20 + 2<<20
	fs := &meteredFS{FS: storetest.NewDisk()}
	j := open(t, "data", store.Options{FS: fs})
	clock, value := events.NewClock(time.Now), bytes.Repeat([]byte("a"), events.MaxValue)
	done, queued := make(chan error, count+1), make(chan struct{})
	put := func(key string, wait <-chan struct{}) {
		r := events.Record{Key: []byte(key), Value: value, Version: clock.Next()}
		j.Apply([]events.Change{{Key: r.Key, Blind: true, Decide: func(events.Record) (events.Record, bool) {
			<-wait
			return r, true
		}}}, func(err error) { done <- err })
	}
	put("first", queued)
	for i := range count {
		put(fmt.Sprint(i), queued)
	}
	close(queued)
	var err error
	for range count + 1 {
		err = errors.Join(err, <-done)
	}
	if err != nil {
		t.Fatal(err)
	}
	if stats := j.Stats(); stats.Keys != count+1 {
		t.Errorf("%d keys, want %d", stats.Keys, count+1)
	}
	if n := fs.largest.Load(); n > maxBatch {
		t.Errorf("the largest write has %d bytes, want at most %d", n, maxBatch)
	}
}
