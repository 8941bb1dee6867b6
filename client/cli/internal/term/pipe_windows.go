package term

import "context"

// WhileRead is like [context.WithCancel] on Windows, where only a write detects a pipe without a reader.
func (t *Terminal) WhileRead(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(ctx)
}
