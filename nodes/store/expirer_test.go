package store

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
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

// The watermark must not pass a value whose expiry is left to the next process.
func TestJournal_StopExpiring(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		expired := make(chan events.Event, 3)
		j, err := Open(t.TempDir(), Options{
			Owner:  Owner{Cluster: "three", Node: "linux"},
			Notify: func(e events.Event) { expired <- e },
		})
		if err != nil {
			t.Fatal(err)
		}
		defer j.Close()

		// The expirer runs for the first key, and still pauses when the second expires.
		start, done := time.Now(), make(chan error, 1)
		ttls := []time.Duration{time.Second, time.Second + expirePause/4, 3 * time.Second}
		for i, ttl := range ttls {
			r := events.Record{Key: []byte{'a' + byte(i)}, Version: events.Version{1}, Expires: start.Add(ttl).UnixMilli()}
			change := events.Change{Key: r.Key, Decide: func(events.Record) (events.Record, bool) { return r, true }}
			j.Apply([]events.Change{change}, func(err error) { done <- err })
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Until(start.Add(time.Second + expirePause/2))) // virtual time
		if len(expired) != 1 {
			t.Fatalf("%d expiries are reported before the stop, want 1", len(expired))
		}

		if err := j.StopExpiring(); err != nil || len(expired) != 2 {
			t.Fatalf("StopExpiring returns %v with %d expiries reported, want 2", err, len(expired))
		}
		time.Sleep(ttls[2])
		if mark := j.ExpiryWatermark().Sub(start); len(expired) != 2 || mark >= ttls[2] {
			t.Errorf("later %d expiries are reported, and the watermark is at %v; want no further one", len(expired), mark)
		}
	})
}
