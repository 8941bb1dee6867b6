package client

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/feed"
)

// takeAll empties q like a handler that needs the given time for each item.
func takeAll(q *watchQueue, each time.Duration) string {
	var got []string
	for item, ok := q.pop(); ok; item, ok = q.pop() {
		got = append(got, strings.TrimSpace(fmt.Sprintf("%s %s%s", item.change.Type, item.change.Key, item.change.Value)))
		time.Sleep(each) // in virtual time
	}
	return strings.Join(got, ", ")
}

func TestWatchQueue_SlowHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newWatchQueue(events.NewClock(time.Now))
		put := func(keys string, value int) {
			for _, key := range []byte(keys) {
				q.combine(Change{Type: events.EventPut, Key: []byte{key}, Value: fmt.Append(nil, value)})
			}
		}
		want := func(each time.Duration, want string) {
			t.Helper()
			if got := takeAll(q, each); got != want || q.bytes != 0 || len(q.queued) != 0 {
				t.Errorf("got %q, want %q; %d bytes and %d keys are left", got, want, q.bytes, len(q.queued))
			}
		}
		put("abc", 0)
		q.addMarker(Change{Type: events.EventCurrent})
		put("de", 0)
		want(3*time.Second, "put a0, put b0, put c0, put d0, put e0, current") // it was not current in between

		for i := range 2 * maxQueuedChanges {
			put("ab", i%10)
		}
		q.combine(Change{Type: events.EventDelete, Key: []byte("a")})
		want(time.Second, "delete a, put b7")

		put("abcd", 1)
		want(3*time.Second, "put a1, put b1, behind, put c1, put d1, current")

		put("abcd", 2)
		q.addMarker(Change{Type: events.EventBehind})
		want(3*time.Second, "put a2, put b2, behind, put c2, put d2")
	})
}

// The estimate covers the slots that were allocated for markers and losses too.
func TestWatchQueue_MemoryFollowsGrowth(t *testing.T) {
	for name, add := range map[string]func(*watchQueue){
		"marker":           func(q *watchQueue) { q.addMarker(Change{Type: events.EventCurrent}) },
		"postponed marker": (*watchQueue).postponeMarkers,
		"loss":             func(q *watchQueue) { q.addLoss(feed.Loss{Changes: 1}) },
	} {
		q := newWatchQueue(events.NewClock(time.Now))
		for len(q.items) < 100 || len(q.items) < cap(q.items) {
			q.addOrDrop(feed.Change{})
		}

		before := q.memory()
		add(q)
		if after := q.memory(); after <= before {
			t.Errorf("a %s has grown the queue, but its memory went from %d to %d", name, before, after)
		}
	}
}
