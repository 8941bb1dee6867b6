package monitor

import (
	"testing"
	"time"
)

// The cost of matching an answer does not grow with the number of answered requests for the same key.
func TestCorrelator_PendingSkipsAnsweredEntries(t *testing.T) {
	c, id := NewCorrelator(Filter{}, nil), identity{key: "k"}
	for range 1000 {
		c.openEntry(id, time.Time{})
	}
	waiting, visited := c.openEntry(id, time.Time{}), 0
	got := c.entryFor(id, "", time.Time{}, func(e *entry) bool { visited++; return e == waiting })
	if got != waiting || visited > 2 {
		t.Errorf("found the waiting entry: %t, after visiting %d", got == waiting, visited)
	}
}
