package keycmd

import (
	"strings"
	"testing"
	"time"

	"dht/events"
)

// TestWrittenAt checks that a timestamp from a wrong clock is not shown as a date.
func TestWrittenAt(t *testing.T) {
	now := time.Date(2026, 12, 23, 12, 0, 0, 0, time.Local)
	for stamped, want := range map[time.Time]string{
		now.Add(-time.Hour):       "written 2026-12-23 11:00:00.",
		now.Add(time.Second):      "written 2026-12-23 12:00:01.",
		now.Add(90 * time.Second): "written recently",
		now.AddDate(73, 0, 0):     "written at an unknown time, as a clock was wrong",
	} {
		if got := writtenAt(events.LastAt(stamped), now); !strings.HasPrefix(got, want) {
			t.Errorf("stamped at %v: %q, want %q", stamped, got, want)
		}
	}
}
