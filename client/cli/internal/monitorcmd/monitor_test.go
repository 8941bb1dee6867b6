package monitorcmd

import (
	"context"
	"errors"
	"testing"

	"github.com/spf13/cobra"

	"dht/events"
)

func TestTimeLimit_FailsWhileConnecting(t *testing.T) {
	var limit timeLimit
	cmd := &cobra.Command{}
	cmd.SetContext(t.Context())
	limit.register(cmd)
	if err := cmd.Flags().Set("for", "1ns"); err != nil {
		t.Fatal(err)
	}

	// A command that is connecting returns the error of its context. One that is watching returns nil.
	for result, want := range map[error]error{context.DeadlineExceeded: events.ErrUnreachable, nil: nil} {
		got := limit.run(cmd, func(ctx context.Context) error {
			<-ctx.Done()
			return result
		})
		if !errors.Is(got, want) {
			t.Errorf("after %v: got %v, want %v", result, got, want)
		}
	}
}
