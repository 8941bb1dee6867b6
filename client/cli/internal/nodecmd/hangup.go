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
	"dht/events/util/chans"
)

var errHangup = errors.New("the terminal was closed")

// handleHangup keeps SIGHUP from stopping a daemon, unless the command's terminal was closed. Any other SIGHUP tells
// the daemon to reload its settings, by a send on the channel named again. Pass a nil channel if there is nothing to
// reload. The returned context is done when ctx is, or when the terminal is closed.
func handleHangup(ctx context.Context, a *app.App, log *slog.Logger, again chan<- struct{}) (_ context.Context,
	stop func()) {
	signal.Reset(syscall.SIGHUP) // undo Main, which treats SIGHUP as termination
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

			// SIGHUP has two meanings: the terminal has hung up, or an operator requests a reload.
			if a.Err.Closed() {
				cancel(errHangup)
				return
			}

			if again == nil {
				log.Info("SIGHUP: nothing to reload; restart to change a flag")
				continue
			}
			chans.Signal(again)
		}
	})

	return ctx, func() {
		signal.Stop(hangups)
		cancel(nil)
		wait.Wait()
	}
}
