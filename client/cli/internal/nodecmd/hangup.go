package nodecmd

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"dht/client/cli/internal/app"
)

var errHangup = errors.New("the terminal was closed")

// handleHangup keeps SIGHUP from ending a command that runs until it is stopped:
// by it a daemon is asked to read its settings anew, as again hears; nil: it has none. The
// returned context ends with ctx, or when the terminal in which the command was
// started is closed.
func handleHangup(ctx context.Context, a *app.App, log *slog.Logger, again chan<- struct{}) (_ context.Context,
	stop func()) {
	signal.Reset(syscall.SIGHUP) // which ends every other command
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	ctx, cancel := context.WithCancelCause(ctx)
	var wait sync.WaitGroup
	wait.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-hangups:
			}
			if a.Err.Closed() {
				cancel(errHangup)
				return
			}
			if again == nil {
				log.Info("SIGHUP: there is nothing to read anew; for a changed flag, start again")
				continue
			}
			select {
			case again <- struct{}{}:
			default: // it is about to do so
			}
		}
	})
	return ctx, func() {
		signal.Stop(hangups)
		cancel(nil)
		wait.Wait()
	}
}
