package clustercmd

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/term"
	"dht/client/monitor"
)

// Watch returns the watch command.
func Watch(a *app.App) *cobra.Command {
	var limit timeLimit
	var values bool
	cmd := &cobra.Command{
		Use:     "watch [PREFIX]",
		Short:   "Print changes to keys as they happen",
		Long:    watchHelp,
		Example: watchExample,
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var o client.WatchOptions
			if len(args) == 1 {
				o.Prefix = []byte(args[0])
			}
			if values {
				o.Values = maxWatchedValue
			}
			return limit.run(cmd, func(ctx context.Context) error { return runWatch(ctx, a, o) })
		},
	}
	limit.register(cmd)
	cmd.Flags().BoolVar(&values, "values", false, "include the value of each put")
	return cmd
}

// maxWatchedValue is the size limit for values that --values shows.
const maxWatchedValue = 64 << 10

func runWatch(ctx context.Context, a *app.App, o client.WatchOptions) error {
	_, options, err := busOptions(a, "watch", "")
	if err != nil {
		return err
	}
	c, err := client.Connect(options)
	if err != nil {
		return err
	}
	defer c.Close()
	changes, err := c.WatchWith(ctx, o)
	if err != nil {
		return err
	}
	var losses lossReporter
	show := func(l monitor.Line) error { return showLine(a, l) }
	for change, err := range changes {
		var lost *client.LostError
		switch {
		case errors.As(err, &lost):
			err = losses.add(lost, show)
		case err != nil:
		case a.JSON:
			err = a.PrintJSON(change.Report())
		default:
			err = showLine(a, monitor.Line{Time: change.ID.Time(), Event: change.Type, Node: change.Node, Key: change.Key,
				Bytes: change.Bytes, Detail: term.Legible(change.Value)})
		}
		if err != nil {
			return err
		}
	}
	if err := losses.flush(show); err != nil {
		return err
	}
	noteDropped(a, losses.total)
	return nil
}

// lossReporter reports dropped events at most once a second. A slow watcher drops some with every change that it
// receives.
type lossReporter struct {
	total   int64
	pending monitor.Line // losses not reported yet
	shown   time.Time
}

func (l *lossReporter) add(lost *client.LostError, show func(monitor.Line) error) error {
	l.total += lost.Events
	l.pending.Lost += lost.Events
	l.pending.Detail = lost.Why
	if time.Since(l.shown) < time.Second {
		return nil
	}
	return l.flush(show)
}

func (l *lossReporter) flush(show func(monitor.Line) error) error {
	if l.pending.Detail == "" {
		return nil
	}
	line := l.pending
	l.pending, l.shown = monitor.Line{}, time.Now()
	line.Time = l.shown
	return show(line)
}
