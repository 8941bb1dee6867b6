package events_test

import (
	"testing"
	"time"

	"dht/events"
)

// At returns the newest version as of a minute ago: never a later one, and at most a slightly earlier one.
func TestPast(t *testing.T) {
	begun := time.Now()
	at := func(second int) time.Time { return begun.Add(time.Duration(second) * time.Second) }
	past := events.NewPast(time.Minute)
	stamped := map[int]events.Version{}
	clock := events.NewClock(time.Now)
	for now := range 1000 {
		if now%7 > 0 && now < 800 { // writes stop at 800 s
			stamped[now] = clock.Next()
			past.Note(at(now), stamped[now])
		}
		got := past.At(at(now - 60))
		if got.Compare(stamped[min(now-60, 799)]) > 0 && stamped[now-60] != (events.Version{}) {
			t.Fatalf("at %d s: got %s, which did not exist a minute ago", now, got)
		}
		if before := stamped[min(now-70, 799)]; got.Compare(before) < 0 {
			t.Fatalf("at %d s: got %s, want at least %s", now, got, before)
		}
	}
}
