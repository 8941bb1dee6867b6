package app

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/charmbracelet/x/ansi"

	"dht/client/cli/term"
)

// hostile sets a window's title, then turns to red in the 8-bit way, turns
// writing round, and begins a line of its own.
const hostile = "\x1b]0;title\a\u009b31m\u202e\x7f\n\r"

// obeys reports whether a terminal would do something other than show out's
// lines and colours.
func obeys(out string) bool {
	text := strings.ReplaceAll(ansi.Strip(out), "\n", "")
	return term.Visible(text) != text || strings.Contains(out, "\x1b]") || strings.Contains(out, "\u009b")
}

// TestPrintError_Hostile reports a refusal in somebody's words.
func TestPrintError_Hostile(t *testing.T) {
	for _, asJSON := range []bool{false, true} {
		var out bytes.Buffer
		a := &App{Err: term.New(&out)}
		a.JSON = asJSON
		a.PrintError(context.Background(), errors.New("linux reports: "+strings.ReplaceAll(hostile, "\n", "")))
		if strings.Count(out.String(), "\n") != 1 || obeys(out.String()) || !strings.Contains(out.String(), "linux reports") {
			t.Errorf("a terminal would obey %q", &out)
		}
	}
}

// TestTextLogger_Hostile logs a damaged key and somebody's error.
func TestTextLogger_Hostile(t *testing.T) {
	for _, noColour := range []bool{false, true} {
		var out bytes.Buffer
		log := textLogger(&out, slog.LevelInfo, noColour, timeOfDay)
		log.Warn("heard: "+hostile, "key", hostile, "err", errors.New(hostile), "damage", fmt.Sprintf("%q", hostile), "n", 7)
		if strings.Count(out.String(), "\n") != 1 || obeys(out.String()) || !strings.Contains(out.String(), "␛]0;title") {
			t.Errorf("a terminal would obey %q", &out)
		}
	}
}
