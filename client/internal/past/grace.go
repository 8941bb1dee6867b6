package past

import (
	"context"
	"time"

	"dht/nodes/history"
)

// WithGrace returns a context that is canceled two seconds after ctx. It lets the writes in flight finish after an
// interrupt. Otherwise they could take effect after the end of their operation, and its undo would skip them. It also
// lets a cleanup run that the end of ctx has caused.
func WithGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	const grace = 2 * time.Second
	extended, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	done := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(done)
		select {
		case <-time.After(grace):
			cancel(context.Cause(ctx))
		case <-extended.Done():
		}
	})
	// The cancel function waits for the goroutine of AfterFunc, unless that was never started.
	return extended, func() {
		cancel(nil)
		if stop() {
			close(done)
		}
		<-done
	}
}

// End returns the time on the cluster's clock at which an operation has ended, also if ctx is canceled. checkpoint is
// client.Client.Checkpoint. If that fails, End returns a time by which the nodes have recorded the writes up to the
// estimated end in their history.
func End(ctx context.Context, checkpoint func(context.Context) (time.Time, error), estimate time.Time) time.Time {
	ctx, cancel := WithGrace(ctx)
	defer cancel()
	if end, err := checkpoint(ctx); err == nil {
		return end
	}
	return estimate.Add(history.MarkInterval)
}
