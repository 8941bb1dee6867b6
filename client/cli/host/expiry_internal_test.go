package host

import (
	"testing"
	"time"

	"dht/events"
	"dht/nodes/replica"
)

// A value of the previous run may expire after the start, and yet before the subscribers have found the node.
func TestExpiries_HoldsBackThoseJustAfterTheStart(t *testing.T) {
	begun := time.Now()
	clock := events.NewClock(time.Now)
	written := clock.Next()
	x := expiries{node: new(replica.Node), firstVersion: clock.Next()}

	x.add(events.Event{Key: []byte("k"), Version: written, Expires: begun.UnixMilli() + 100}, begun)
	if len(x.overdue) != 1 {
		t.Errorf("%d expiries are held back, want 1", len(x.overdue))
	}
}
