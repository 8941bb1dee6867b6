package past

import (
	"context"
	"time"

	"dht/nodes/history"
)

// WithGrace returns a context that is canceled two seconds after ctx. It has two uses:
//
//   - It lets the writes in flight finish after an interrupt. Otherwise they could take effect after the recorded end
//     of their operation, and an undo of that operation would skip them.
//   - It gives time to a cleanup that runs because ctx is done.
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

// End returns the time on the cluster's clock at which an operation completed, even if ctx is canceled. checkpoint is
// client.Client.Checkpoint. If that fails, End returns estimate plus [history.MarkInterval]. By then the nodes' history
// includes all writes up to estimate.
func End(ctx context.Context, checkpoint func(context.Context) (time.Time, error), estimate time.Time) time.Time {
	ctx, cancel := WithGrace(ctx)
	defer cancel()
	if end, err := checkpoint(ctx); err == nil {
		return end
	}
	return estimate.Add(history.MarkInterval)
}
