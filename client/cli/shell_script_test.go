package cli

import (
	"context"
	"io"
	"strings"
	"testing"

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
