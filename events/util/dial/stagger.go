package dial

import (
	"context"
	"iter"
	"time"
)

// Staggered calls try with the indexes 0 to n-1, and yields the results as they arrive. It begins the next attempt when
// one returns, or after headStart, so that a slow one does not hold up the others.
//
// When the caller stops, it cancels the remaining attempts, waits for them, and passes those that have succeeded to
// discard.
func Staggered[T any](ctx context.Context, n int, headStart time.Duration,
	try func(ctx context.Context, i int) (T, error), discard func(T)) iter.Seq2[T, error] {
	type result struct {
		value T
		err   error
	}

	return func(yield func(T, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		results := make(chan result)
		wanted := true
		for begun, ended := 0, 0; ended < begun || wanted && begun < n; {
			var due <-chan time.Time
			if wanted && begun < n {
				go func(i int) {
					value, err := try(ctx, i)
					results <- result{value, err}
				}(begun)
				begun++
				due = time.After(headStart)
			}

			select {
			case <-due:
			case r := <-results:
				ended++
				if !wanted && r.err == nil {
					discard(r.value)
				} else if wanted && !yield(r.value, r.err) {
					wanted = false
					cancel()
				}
			}
		}
	}
}
