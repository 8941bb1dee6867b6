package app

import (
	"context"
	"errors"
	"math"
	"time"

	"dht/client/internal/transient"
	"dht/events"
	"dht/events/util/sleep"
)

// Forever is a duration that never passes.
const Forever = time.Duration(math.MaxInt64)

// WaitForCluster repeats try while the cluster is unavailable, as after a boot, until limit or the deadline of ctx has
// passed. It returns the last error of try.
func (a *App) WaitForCluster(ctx context.Context, limit time.Duration, try func() error) error {
	start := time.Now()
	for attempt := 0; ; attempt++ {
		err := try()
		left := limit - time.Since(start)
		if !transient.Is(err) || left <= 0 {
			return err
		}

		if reason := UserMessage(WithoutAdvice(err)); attempt == 0 && limit == Forever {
			a.Cautionf("Waiting for the cluster: %s", reason)
		} else if attempt == 0 {
			a.Cautionf("Waiting up to %v for the cluster: %s", limit, reason)
		}

		_ = sleep.For(ctx, min(time.Second, left))
		switch {
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return err
		case ctx.Err() != nil:
			return events.ErrInterrupted
		}
	}
}
