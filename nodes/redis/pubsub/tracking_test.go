package pubsub

import (
	"slices"
	"testing"
)

// Clients that read a key that never changes, and then disconnect, do not accumulate as its readers.
func TestTracking_ForgetsReadersThatHaveLeft(t *testing.T) {
	var all tracking
	stays, key := new(tracker), []byte("k")
	all.add(stays)
	all.recordRead(stays, key)
	var last *tracker
	for range 100 {
		last = new(tracker)
		all.add(last)
		all.recordRead(last, key)
		all.remove(last)
	}
	if readers := all.readers["k"]; !slices.Equal(readers, []*tracker{stays, last}) {
		t.Errorf("the key has %d readers, want the one that stays and the last one", len(readers))
	}
}
