package store_test

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// recorder is a journal whose events are recorded.
type recorder struct {
	*storetest.Harness
	disk  *storetest.Disk
	clock *events.Clock

	mu       sync.Mutex // guards recorded
	recorded []events.Event
}

// open opens or reopens the journal.
func (h *recorder) open() *store.Journal {
	h.T.Helper()
	j, err := store.Open("data", store.Options{Owner: owner, FS: h.disk, Notify: func(e events.Event) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.recorded = append(h.recorded, e)
	}})
	if err != nil {
		h.T.Fatal(err)
	}
	h.Store = j
	return j
}

// write puts a key that expires after the given duration.
func (h *recorder) write(key string, expires time.Duration) {
	h.T.Helper()
	r := events.Record{Key: []byte(key), Value: []byte("12345"), Version: h.clock.Next(), Expires: time.Now().Add(expires).UnixMilli()}
	if err := h.Apply(storetest.Write(r)); err != nil {
		h.T.Fatal(err)
	}
}

// take returns the events since the last call.
func (h *recorder) take() (recorded []events.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	recorded, h.recorded = h.recorded, nil
	return recorded
}

func newRecorder(t *testing.T) *recorder {
	return &recorder{Harness: &storetest.Harness{T: t}, disk: storetest.NewDisk(), clock: events.NewClock(time.Now)}
}

// Each expired key is reported once, within half a second and without being read, whether or not it was the next to
// expire when written. Keys that expired while the journal was closed are not reported, because they may have been
// already.
func TestJournal_NotifiesOfExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newRecorder(t)
		j := h.open()
		h.write("last", time.Hour)
		h.write("first", 2*time.Second)
		h.write("second", 2100*time.Millisecond)
		h.write("kept on", time.Second)
		h.write("kept on", 24*time.Hour)
		h.wantExpired(1900*time.Millisecond, "")
		h.wantExpired(600*time.Millisecond, "first second ")
		h.write("at once", time.Millisecond)
		h.wantExpired(500*time.Millisecond, "at once ")
		h.wantExpired(time.Hour, "last ")
		h.write("meanwhile", time.Second)
		h.write("soon", 2*time.Minute)
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
		h.wantExpired(time.Minute, "")
		j = h.open()
		h.wantExpired(30*time.Second, "")
		h.wantExpired(time.Minute, "soon ")
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// wantExpired advances the time and checks which keys were reported as expired, in order.
func (h *recorder) wantExpired(after time.Duration, want string) {
	h.T.Helper()
	time.Sleep(after) // virtual time
	synctest.Wait()
	got := ""
	for _, e := range h.take() {
		if e.Type != events.EventExpire || e.Bytes != 5 || e.Expires == 0 || e.Version.IsZero() {
			h.T.Errorf("unexpected event %+v", e)
		}
		got += string(e.Key) + " "
	}
	if got != want {
		h.T.Errorf("after another %v: expired %q, want %q", after, got, want)
	}
}

// With a key expiring every millisecond, each is reported once and on time.
func TestJournal_NotifiesOfManyExpiries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 3000
		h := newRecorder(t)
		j := h.open()
		defer j.Close()
		begun := time.Now()
		changes := make([]events.Change, keys)
		for i := range changes { // latest first, so that each is the next to expire when written
			changes[i] = storetest.Write(events.Record{Key: fmt.Append(nil, i), Version: h.clock.Next(),
				Expires: begun.Add(time.Duration(keys-i) * time.Millisecond).UnixMilli()})
		}
		for _, c := range changes {
			if err := h.Apply(c); err != nil {
				t.Fatal(err)
			}
		}
		recorded := 0
		for time.Since(begun) < (keys+600)*time.Millisecond {
			time.Sleep(100 * time.Millisecond) // virtual time
			synctest.Wait()
			recorded += len(h.take())
			if due := int(time.Since(begun).Milliseconds()) - 500; recorded < min(due, keys) {
				t.Fatalf("after %v only %d expiries were reported", time.Since(begun), recorded)
			}
		}
		if recorded != keys || j.Stats().Keys != 0 {
			t.Errorf("%d expiries were reported, want %d", recorded, keys)
		}
	})
}

// A record's expiry is never reported before its write is acknowledged. The test writes records that have already
// expired, while another goroutine keeps calling Stats, which removes such records.
func TestJournal_NotifiesInOrder(t *testing.T) {
	h := newRecorder(t)
	j := h.open()
	defer j.Close()
	stop := make(chan struct{})
	var reader sync.WaitGroup
	reader.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				j.Stats()
			}
		}
	})
	for range 40 {
		var written sync.WaitGroup
		for i := range 200 {
			r := events.Record{Key: fmt.Append(nil, i), Version: h.clock.Next(), Expires: 1}
			written.Add(1)
			j.Apply([]events.Change{storetest.Write(r)}, func(error) {
				defer written.Done()
				h.mu.Lock()
				defer h.mu.Unlock()
				h.recorded = append(h.recorded, events.Event{Type: events.EventPut}.About(r))
			})
		}
		written.Wait()
	}
	close(stop)
	reader.Wait()
	put := map[events.Version]bool{}
	for _, e := range h.take() {
		switch e.Type {
		case events.EventPut:
			put[e.Version] = true
		case events.EventExpire:
			if !put[e.Version] {
				t.Fatalf("the expiry of %s was reported before its write was acknowledged", e.Key)
			}
		}
	}
}
