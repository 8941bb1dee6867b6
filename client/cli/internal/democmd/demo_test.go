package democmd

import (
	"bytes"
	"context"
	"io"
	"testing"

	"github.com/spf13/cobra"

	"dht/client/cli/internal/app"
	"dht/client/cli/internal/term"
	"dht/nodes/nodetest/needs"
)

// interruptAt is an output that calls interrupt when text is written to it.
type interruptAt struct {
	text      string
	interrupt func()
}

func (w interruptAt) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(w.text)) {
		w.interrupt()
	}
	return len(p), nil
}

func TestRunDemo_InterruptedBeforeRestart(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cmd := new(cobra.Command)
	cmd.SetContext(ctx)

	// This is the last line before all nodes restart.
	a := &app.App{Out: term.New(interruptAt{"It is up again", cancel}), Err: term.New(io.Discard)}
	a.Timeout = needs.Patience

	if err := runDemo(a, cmd, t.TempDir(), 3); err == nil {
		t.Error("the demo has succeeded although it was interrupted")
	}
}
