// Package sleep pauses a goroutine until a duration has passed or its context is done.
package sleep

import (
	"context"
	"time"
)

// For pauses for d, or until ctx is done. It returns the cause if ctx is done, and otherwise nil.
func For(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}
