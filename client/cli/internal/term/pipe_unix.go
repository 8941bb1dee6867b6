//go:build unix

package term

import (
	"context"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// WhileRead returns a context that is canceled once the output is a pipe without a reader, as when head -1 has exited.
// Without it, a command that waits for events would notice the closed pipe only at its next write.
func (t *Terminal) WhileRead(ctx context.Context) (context.Context, context.CancelFunc) {
	const interval = 250 * time.Millisecond
	ctx, cancel := context.WithCancel(ctx)
	file, ok := t.out.(*os.File)
	// Only a file that is not a terminal (live) can be a pipe.
	if !ok || t.live {
		return ctx, cancel
	}

	output := []unix.PollFd{{Fd: int32(file.Fd()), Events: unix.POLLOUT}}
	var polling sync.WaitGroup
	polling.Go(func() {
		defer cancel()
		for output[0].Revents&(unix.POLLERR|unix.POLLHUP) == 0 {
			select {
			case <-ctx.Done():
				return
			case <-time.After(interval):
				_, _ = unix.Poll(output, 0) // a failure reports no events
			}
		}
	})

	return ctx, func() {
		cancel()
		polling.Wait()
	}
}
