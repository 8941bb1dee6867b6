package cli

import (
	"context"
	"os"
	"time"
)

// CompleteWithin is like [Main] for a shell's request for completions, with another timeout.
func CompleteWithin(timeout time.Duration) int {
	a := newApp(os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	a.CompletionTimeout = timeout
	return run(context.Background(), a)
}
