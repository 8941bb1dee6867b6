package events_test

import (
	"testing"
	"time"

	"dht/events"
)

func TestParseDuration(t *testing.T) {
	const day = 24 * time.Hour
	for text, want := range map[string]time.Duration{
		"7d": 7 * day, "2w": 14 * day, "1w1d1h30m": 8*day + 90*time.Minute, "1.5d": 36 * time.Hour, "-1d1h": -25 * time.Hour,
		"90s": 90 * time.Second, "0": 0, "106751d": 106751 * day,
	} {
		if got, err := events.ParseDuration(text); err != nil || got != want {
			t.Errorf("ParseDuration(%s) = %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "7", "d", "1d2", "1d-1h", "1h1d", "1d1d", "1..d", "7days", "106752d", "106751d24h"} {
		if got, err := events.ParseDuration(text); err == nil {
			t.Errorf("ParseDuration(%q) = %v, want an error", text, got)
		}
	}
}
