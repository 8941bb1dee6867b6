package clustercmd

import (
	"context"
	"errors"
	"strings"
	"time"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/monitor"
	"dht/events"
	"dht/events/util/sleep"
)

const (
	pollInterval = 500 * time.Millisecond // between requests for the progress of a change
	// barCells is the width of the progress bar.
	barCells = 20
)

// allKeysMoved is the verdict on a complete change that has given up no keys.
const allKeysMoved = "Every key is where it belongs."

// watchChange shows the progress of the change to the given epoch, and says when it is complete.
func watchChange(ctx context.Context, a *app.App, c *client.Client, epoch uint64) error {
	if err := showProgress(ctx, a, c, epoch); err != nil {
		return err
	}
	a.Notef(allKeysMoved)
	return nil
}

// showProgress shows the progress of the change to the given epoch until it is complete.
func showProgress(ctx context.Context, a *app.App, c *client.Client, epoch uint64) error {
	show := a.StatusLine()
	advised := map[string]bool{}
	err := pollChange(ctx, c, epoch, func(p monitor.Progress) {
		for _, name := range p.Down {
			if !advised[name] {
				show("")
				advised[name] = adviseOnDown(ctx, a, c, name)
			}
		}
		if a.Err.Live() {
			show(strings.TrimSpace(p.Bar(barCells) + "  " + p.Text))
		} else {
			show(p.Text)
		}
	})

	show("")
	if err != nil && ctx.Err() != nil {
		a.Notef("The change continues in the background. Run dht top to see its progress.")
	}
	return err
}

// adviseOnDown explains how to complete a change that waits for the named node, which is down. It returns false, and
// prints nothing, if the status is unavailable or the node is up again.
func adviseOnDown(ctx context.Context, a *app.App, c *client.Client, name string) bool {
	nodes, err := c.Status(ctx)
	if err != nil || statusOf(nodes, name).Up {
		return false
	}

	remedy := "give its name to another machine with " + a.CommandLine("dht invite "+name) + ", then follow dht doctor."
	if drain := monitor.DrainCommand(nodes, name); drain != "" {
		remedy = "run in another terminal: " + a.CommandLine(drain)
	}
	a.Notef("The change completes when %s is back. If it is gone for good, %s", name, remedy)
	return true
}

// pollChange calls show with the progress of the change to the given epoch, until a member reports that it is complete.
func pollChange(ctx context.Context, c *client.Client, epoch uint64, show func(monitor.Progress)) error {
	var pace monitor.Pace
	for {
		change, err := c.Moving(ctx)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil && !errors.Is(err, events.ErrUnreachable):
			return err
		case err != nil, change.Map.Epoch < epoch: // a node that has missed the change knows nothing about it
			show(monitor.Progress{Text: "Waiting for an answer from a node that has the new cluster map"})
		case len(change.Left) == 0:
			return nil
		default:
			var progress monitor.Progress
			progress, pace = pace.Next(change, time.Now())
			show(progress)
		}
		_ = sleep.For(ctx, pollInterval)
	}
}
