package keycmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/term"
	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/store"
)

// Dump returns the dump command.
func Dump(a *app.App) *cobra.Command {
	var l keyFilter
	var dir, output, at string
	cmd := &cobra.Command{
		Use:     "dump",
		Short:   "Export keys and values as JSON lines",
		Long:    dumpHelp,
		Example: dumpExample,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir != "" && l.node != "" {
				return fmt.Errorf("%w--data and --node cannot be used together", app.ErrUsage)
			}
			if cmd.Flags().Changed("at") {
				if dir != "" || l.node != "" {
					return fmt.Errorf("%w--at cannot be used with --data or --node", app.ErrUsage)
				}
				if _, err := parseTime(at, time.Now()); err != nil {
					return err
				}
			}
			dump := func(w io.Writer) error {
				if dir != "" {
					return dumpDirectory(cmd.Context(), a, w, dir, []byte(l.prefix))
				}
				return dumpCluster(cmd.Context(), a, w, l, at)
			}
			// /dev/stdout links to the file that the shell may be appending to, which must not be replaced.
			if output != "" && output != "-" && output != "/dev/stdout" {
				return replaceFile(output, func(w io.Writer) error { return writeDump(w, dump) }) // it may be a pipe
			}
			if a.Out.Live() {
				return dump(a.Out)
			}
			return writeDump(a.Out, dump)
		},
	}
	l.register(a, cmd)
	cmd.Flags().StringVar(&at, "at", "", "export the consistent state at `TIME`, such as 5s or 14:30")
	cmd.Flags().StringVar(&dir, "data", "", "read the data directory `DIR` of a stopped node")
	cmd.Flags().StringVarP(&output, "output", "o", "", "write to `FILE` atomically; compressed if its name ends in .gz")
	_ = cmd.MarkFlagDirname("data")
	_ = cmd.MarkFlagFilename("output", "jsonl", "gz")
	return cmd
}

// writeDump calls dump so that dht load recognizes output that is incomplete, whether it fails or is killed.
func writeDump(out io.Writer, dump func(io.Writer) error) error {
	w := &dumpWriter{out: out}
	err := dump(w)
	if err != nil {
		_ = term.WriteJSON(w, client.IncompleteDump{Incomplete: true, Error: app.UserMessage(err)})
	}
	if flushErr := w.flush(); err == nil && flushErr != nil {
		return fmt.Errorf("write the dump: %w", flushErr)
	}
	return err
}

func dumpCluster(ctx context.Context, a *app.App, w io.Writer, l keyFilter, at string) error {
	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	var t time.Time
	if at != "" {
		if t, err = resolveTime(ctx, a, c, at); err != nil {
			return err
		}
	}
	step, end := func() {}, func() {}
	if w != a.Out { // a dump to a terminal is its own progress display
		step, end = a.Progress(-1, "dump")
	}
	defer end()
	items := c.Dump(ctx, l.node, []byte(l.prefix))
	if at != "" { // most of the work precedes the first item
		items, step = c.DumpAt(ctx, t, client.DumpAtOptions{Prefix: []byte(l.prefix), Progress: step}), func() {}
	}
	var failures error
	for item, err := range items {
		if errors.Is(err, events.ErrRefused) { // every other node would refuse too
			return err
		}
		if err != nil {
			failures = errors.Join(failures, err)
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
	return app.OneLine(failures)
}

// dumpDirectory dumps a data directory without its node. Keys that a transaction has locked come last.
func dumpDirectory(ctx context.Context, a *app.App, w io.Writer, dir string, prefix []byte) error {
	report, err := store.Check(dir, store.Options{})
	if err != nil {
		return err
	}
	write := func(r events.Record) error {
		return term.WriteJSON(w, client.Item{Key: r.Key, Value: r.Value, Version: r.Version, Expires: r.Expires,
			Node: report.Owner.Node})
	}
	var intents []events.Record
	err = store.Dump(dir, store.Options{}, func(r events.Record) error {
		switch {
		case ctx.Err() != nil:
			return events.ErrInterrupted
		case !bytes.HasPrefix(r.Key, prefix):
			return nil
		case r.IsIntent():
			intents = append(intents, r)
			return nil
		}
		return write(r)
	})
	if len(intents) == 0 || err != nil && !errors.Is(err, events.ErrCorrupt) {
		return err
	}
	resolved, unresolved := resolveIntents(dir, intents)
	for _, r := range resolved {
		if !r.Live(time.Now()) {
			continue
		}
		if err := write(r); err != nil {
			return err
		}
	}
	if len(resolved) > 0 {
		a.Notef("resolved %s of unfinished transactions from this directory alone", app.Plural(len(resolved), "key"))
	}
	return app.OneLine(errors.Join(err, unresolved))
}

// resolveIntents resolves the intents whose primary key is in dir. The error names the others.
func resolveIntents(dir string, intents []events.Record) (resolved []events.Record, _ error) {
	primaries := map[string]events.Record{}
	for _, r := range intents {
		primaries[string(coordinator.PrimaryOf(r))] = events.Record{}
	}
	// After an error some primaries stay unknown, which is reported below.
	_ = store.Dump(dir, store.Options{}, func(r events.Record) error {
		if _, wanted := primaries[string(r.Key)]; wanted {
			primaries[string(r.Key)] = r
		}
		return nil
	})
	var locked []string
	for _, r := range intents {
		primary := primaries[string(coordinator.PrimaryOf(r))]
		if value, ok := coordinator.ResolveLocally(r, primary); ok && primary.Known() {
			resolved = append(resolved, value)
		} else {
			locked = append(locked, strconv.Quote(string(r.Key)))
		}
	}
	if len(locked) == 0 {
		return resolved, nil
	}
	return resolved, fmt.Errorf("%w: the dump lacks %s of a transaction whose outcome this directory does not "+
		"record: %s; start the node and dump the running cluster",
		events.ErrBusy, app.Plural(len(locked), "key"), strings.Join(locked, ", "))
}
