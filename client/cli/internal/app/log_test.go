package app

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"
)

// TestRepeatLimiter_ShowsAWarningOnceAMinute checks that repeats are suppressed and counted. Warnings about another
// peer, and info messages, are still shown.
func TestRepeatLimiter_ShowsAWarningOnceAMinute(t *testing.T) {
	var out strings.Builder
	now := time.Unix(1000, 0)
	log := slog.New(newRepeatLimiter(slog.NewTextHandler(&out, nil), func() time.Time { return now }))
	shown := func() string {
		defer out.Reset()
		return out.String()
	}
	log.Warn("lost", "peer", "mac", "err", errors.New("first"))
	log.Warn("lost", "peer", "mac", "err", errors.New("second"))
	log.With("peer", "mac").Warn("lost", "err", errors.New("by another way"))
	log.Warn("lost", "peer", "linux")
	log.Info("ready")
	log.Info("ready")
	if got := shown(); strings.Count(got, "\n") != 4 || strings.Contains(got, "second") ||
		strings.Count(got, "ready") != 2 {
		t.Errorf("at first the log is\n%s\nwant two warnings and two info lines", got)
	}
	now = now.Add(repeatInterval)
	log.Warn("lost", "peer", "mac", "err", errors.New("third"))
	if got := shown(); !strings.Contains(got, "third") || !strings.Contains(got, "repeated=2") {
		t.Errorf("a minute later the log is %q, want the third warning with repeated=2", got)
	}
}
