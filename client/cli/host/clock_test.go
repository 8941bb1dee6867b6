package host

import (
	"log/slog"
	"strings"
	"testing"
	"time"
)

// TestLogClockOffset checks that a wrong clock is logged once, and its correction once.
func TestLogClockOffset(t *testing.T) {
	logged := time.Duration(0)
	for _, step := range []struct {
		off  time.Duration
		want string
	}{
		{300 * time.Millisecond, ""},
		{2 * time.Hour, "2h0m0s ahead of the other nodes'"},
		{2*time.Hour + 100*time.Millisecond, ""},
		{-3 * time.Second, "3s behind the other nodes'"},
		{-200 * time.Millisecond, "correct again"},
		{0, ""},
	} {
		var log strings.Builder
		logged = logClockOffset(slog.New(slog.NewTextHandler(&log, nil)), step.off, logged)
		if got := log.String(); !strings.Contains(got, step.want) || (got == "") != (step.want == "") {
			t.Errorf("off by %v: %q, want %q", step.off, got, step.want)
		}
	}
}
