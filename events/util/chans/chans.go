// Package chans has common uses of channels.
package chans

import (
	"context"
	"iter"
)

// Signal leaves a token in c, unless c is full. With a capacity of one, any number of signals wake the receiver once.
func Signal(c chan<- struct{}) { TrySend(c, struct{}{}) }

// TrySend sends v if that is possible at once, and otherwise drops it.
func TrySend[T any](c chan<- T, v T) {
	select {
	case c <- v:
	default:
	}
}

// Ahead yields what produce sends. produce runs on its own goroutine, so it works on the next value while the caller
// handles this one. If the caller stops early, the context of produce is canceled, and send returns false. The
// iteration does not end before produce has returned.
func Ahead[T any](ctx context.Context, produce func(ctx context.Context, send func(T) bool)) iter.Seq[T] {
	return func(yield func(T) bool) {
		ctx, cancel := context.WithCancel(ctx)
		values := make(chan T)
		stopped := make(chan struct{})
		go func() {
			defer close(values)
			produce(ctx, func(v T) bool {
				select {
				case values <- v:
					return true
				case <-stopped:
					return false
				}
			})
		}()
		defer func() {
			close(stopped)
			cancel()
			for range values {
			}
		}()

		for v := range values {
			if !yield(v) {
				return
			}
		}
	}
}
