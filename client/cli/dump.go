package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/term"
	"dht/events"
)

func (a *App) Dump() *cobra.Command {
	var l keyFilter
	var folder, output string
	cmd := &cobra.Command{
		Use:   "dump",
		Short: "Print every key with its value as JSON lines, for dht load",
		Long: "Print every key with its value as JSON lines, for dht load. A dump that fails ends with a line that\n" +
			"says so, and dht load fails on that line. With -o, FILE is replaced only by a complete dump.",
		Example: "  dht dump -o backup.jsonl\n  dht dump --node linux --prefix user/\n" +
			"  dht dump --data FOLDER         while its node is down",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if folder != "" && l.node != "" {
				return fmt.Errorf("%w--data reads a folder, --node asks a node: say one", ErrUsage)
			}
			dump := func(w io.Writer) error {
				if folder != "" {
					return a.dumpDirectory(cmd.Context(), w, folder, []byte(l.prefix))
				}
				return a.dumpCluster(cmd.Context(), w, l)
			}
			// /dev/stdout links to the file that the shell may be appending to, which must not be replaced.
			if output != "" && output != "-" && output != "/dev/stdout" {
				return replaceFile(output, dump)
			}
			err := dump(a.Out)
			if err != nil && !a.Out.Live() {
				_ = a.PrintJSON(client.IncompleteDump{Incomplete: true, Error: UserMessage(err)})
			}
			return err
		},
	}
	l.register(a, cmd)
	cmd.Flags().StringVar(&folder, "data", "", "read the data folder `FOLDER` itself, while its node is down")
	cmd.Flags().StringVarP(&output, "output", "o", "", "write to `FILE` atomically; compressed if its name ends in .gz")
	_ = cmd.MarkFlagDirname("data")
	_ = cmd.MarkFlagFilename("output", "jsonl", "gz")
	return cmd
}

func (a *App) dumpCluster(ctx context.Context, w io.Writer, l keyFilter) error {
	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	step, end := func() {}, func() {}
	if w != a.Out || !a.Out.Live() { // what is printed on a terminal shows how far it is
		step, end = a.Progress(-1, "dump")
	}
	defer end()
	var faults error
	for item, err := range c.Dump(ctx, l.node, []byte(l.prefix)) {
		if errors.Is(err, events.ErrRefused) { // as it is by every other node
			return err
		}
		if err != nil {
			faults = errors.Join(faults, err)
			continue
		}
		if err := term.WriteJSON(w, item); err != nil {
			return fmt.Errorf("write the dump: %w", err)
		}
		step()
	}
	if ctx.Err() != nil {
		return events.ErrInterrupted
	}
	return OneLine(faults)
}
