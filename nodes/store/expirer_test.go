package store

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
)

// No expiry is reported if the journal is closed between finding that a key is due and removing it.
func TestJournal_ExpiresNothingOnceClosed(t *testing.T) {
	now := time.Now()
	j, err := Open(t.TempDir(), Options{Owner: Owner{Cluster: "three", Node: "linux"}, Now: func() time.Time { return now }})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	r := events.Record{Key: []byte("k"), Version: events.Version{1}, Expires: now.Add(time.Hour).UnixMilli()}
	j.Apply([]events.Change{{Key: r.Key, Decide: func(events.Record) (events.Record, bool) { return r, true }}}, func(err error) { done <- err })
	if err := errors.Join(<-done, j.Close()); err != nil {
		t.Fatal(err)
	}
	if gone := j.expireSome(now.Add(2 * time.Hour)); len(gone) > 0 {
		t.Errorf("a closed journal expired %+v, want nothing", gone)
	}
}

// After a quick restart, the watermark already covers the time at which the expiry clock begins.
func TestJournal_ExpiresWhenTheClockBegins(t *testing.T) {
	start := time.Now()
	var date atomic.Pointer[time.Time]
	date.Store(&start)
	expired := make(chan events.Event, 1)
	j, err := Open(t.TempDir(), Options{
		Owner:  Owner{Cluster: "three", Node: "linux"},
		Date:   func() time.Time { return *date.Load() },
		Notify: func(e events.Event) { expired <- e },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close()

	done := make(chan error, 2)
	report := func(err error) { done <- err }
	r := events.Record{Key: []byte("k"), Version: events.Version{1}, Expires: start.Add(time.Hour).UnixMilli()}
	j.AdvanceExpiryWatermark(start.Add(3*time.Hour), report)
	j.Apply([]events.Change{{Key: r.Key, Decide: func(events.Record) (events.Record, bool) { return r, true }}}, report)
	if err := errors.Join(<-done, <-done); err != nil {
		t.Fatal(err)
	}
	needs.Until(t, "the expirer sleeps", func() bool {
		j.mu.RLock()
		defer j.mu.RUnlock()
		return j.expirer.armed == r.Expires
	})

	date.Store(new(start.Add(2 * time.Hour)))
	j.AdvanceExpiryWatermark(*date.Load(), report)
	select {
	case <-expired:
	case <-time.After(expireSleep / 2):
		t.Error("the expiry waits for the expirer's timer")
	}
}
