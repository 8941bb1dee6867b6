package keycmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
)

// Put returns the put command.
func Put(a *app.App) *cobra.Command {
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:               "put KEY [VALUE]",
		SuggestFor:        []string{"set", "store"},
		Short:             "Store a value under a key",
		Long:              putHelp,
		Example:           putExample,
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: app.CompleteFirst(a.CompleteKey),
		RunE: func(cmd *cobra.Command, args []string) error {
			var opts []client.Option
			if cmd.Flags().Changed("ttl") {
				if ttl <= 0 {
					return fmt.Errorf("%w--ttl %v: the TTL must be positive", app.ErrUsage, ttl)
				}
				opts = append(opts, client.TTL(ttl))
			}
			value, err := readValue(cmd.Context(), a, args[1:])
			if err != nil {
				return err
			}
			return put(a, cmd, args[0], value, opts)
		},
	}
	cmd.Flags().DurationVar(&ttl, "ttl", 0, "expire the value after this time, such as 10s, 5m, 24h or 7d")
	return cmd
}

func put(a *app.App, cmd *cobra.Command, key string, value []byte, opts []client.Option) error {
	c, err := a.Client(cmd.Context())
	if err != nil {
		return err
	}
	defer c.Close()
	result, err := c.Put(cmd.Context(), []byte(key), value, append(opts, writeOptions(a)...)...)
	if err != nil {
		return err
	}
	if a.JSON {
		return a.PrintJSON(result.Report())
	}
	a.Notef("stored on %s", a.Err.Bold(app.JoinNames(result.Holders())))
	return nil
}

// missingValueHint is the advice for a put without a value. A missing value is never treated as an empty one.
const missingValueHint = "write the value after the key; use '' for an empty value"

// readValue returns the value argument, or else all of stdin. Empty stdin is accepted only if the argument is "-".
func readValue(ctx context.Context, a *app.App, args []string) ([]byte, error) {
	given := len(args) == 1
	switch {
	case given && args[0] != "-":
		return []byte(args[0]), nil
	case a.In == nil:
		return nil, fmt.Errorf("%w%s", app.ErrUsage, missingValueHint)
	case !given && a.StdinIsTerminal() && (a.JSON || a.Quiet): // no note could explain the wait
		return nil, fmt.Errorf("%w%s, or - to read it from the terminal", app.ErrUsage, missingValueHint)
	}
	value, err := io.ReadAll(io.LimitReader(a.Stdin(ctx, "the value"), events.MaxValue+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the value from stdin: %w", err)
	case len(value) > events.MaxValue:
		return nil, fmt.Errorf("%w: a value is at most %d bytes long, and there is more on stdin", events.ErrTooLarge,
			events.MaxValue)
	case len(value) == 0 && !given:
		return nil, fmt.Errorf("%wstdin is empty: %s, or - to accept empty input", app.ErrUsage, missingValueHint)
	}
	return value, nil
}
