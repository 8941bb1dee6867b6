package cli

import (
	"context"
	"errors"
	"strings"
	"time"

	"dht/client"
	"dht/client/monitor"
	"dht/events"
)

const (
	pollInterval = 500 * time.Millisecond // how often the nodes are asked how far they are
	barCells     = 20
)

// watchChange says how far the nodes are with a change, until it is over.
func (a *App) watchChange(ctx context.Context, c *client.Client) error {
	show := a.StatusLine()
	err := pollChange(ctx, c, func(p monitor.Progress) {
		if a.Err.Live() {
			show(strings.TrimSpace(p.Bar(barCells) + "  " + p.Text))
		} else {
			show(p.Text)
		}
	})
	show("")
	switch {
	case ctx.Err() != nil:
		a.Notef("The change goes on by itself. To see how far it is: dht apply with the same file")
	case err == nil:
		a.Notef("Every key is where it belongs.")
	}
	return err
}

func pollChange(ctx context.Context, c *client.Client, show func(monitor.Progress)) error {
	var pace monitor.Pace
	for {
		change, err := c.Moving(ctx)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, events.ErrUnreachable): // once is no reason to stop
		case err != nil:
			return err
		case len(change.Left) == 0:
			return nil
		default:
			var progress monitor.Progress
			progress, pace = pace.Next(change, time.Now())
			show(progress)
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
		}
	}
}
