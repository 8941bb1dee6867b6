package cli

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"dht/events"
)

// interruptingWriter cancels a context when a command prints.
type interruptingWriter context.CancelFunc

func (cancel interruptingWriter) Write(p []byte) (int, error) {
	cancel()
	return len(p), nil
}

func TestShell_InterruptedScriptFails(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	got := Run(ctx, []string{"shell"}, strings.NewReader("help\nhelp\n"), interruptingWriter(cancel), io.Discard)
	if want := events.ErrInterrupted.ExitStatus(); got != want {
		t.Errorf("exit status %d, want %d", got, want)
	}
}

// The part of a line before unreadable input must not run, because it could store a part of a value.
func TestShell_RunsNoPartOfAnUnreadableLine(t *testing.T) {
	const before = "help get\nhelp put"
	for name, in := range map[string]io.Reader{
		"NUL":        strings.NewReader(before + "\x00\nhelp put\n"),
		"read error": io.MultiReader(strings.NewReader(before), iotest.ErrReader(io.ErrClosedPipe)),
	} {
		var out, stderr strings.Builder
		status := Run(t.Context(), []string{"shell"}, in, &out, &stderr)

		if status == 0 || !strings.Contains(stderr.String(), "line 2 and the later lines were not run") {
			t.Errorf("%s: exit status %d, %s", name, status, &stderr)
		}
		if got := strings.Count(out.String(), "Usage:"); got != 1 {
			t.Errorf("%s: %d commands ran, want only the first", name, got)
		}
	}
}
