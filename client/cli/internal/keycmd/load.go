package keycmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"iter"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/term"
	"dht/client/internal/importer"
	"dht/events/textfile"
)

// loader holds the flags and state of one run of dht load.
type loader struct {
	read     client.ReadOptions
	encoding string
	prefix   string
	dryRun   bool

	items    int // in the file
	skipped  int // items without the prefix
	warnings []string
}

// Load returns the load command.
func Load(a *app.App) *cobra.Command {
	var l loader
	cmd := &cobra.Command{
		Use:               "load FILE",
		Short:             "Import a dump, or a JSON, YAML, CSV or .env file",
		Long:              loadHelp,
		Example:           loadExample,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: app.CompleteFirst(app.CompleteFile(append(importer.Formats(), "jsonl", "yml", "gz")...)),
		RunE: func(cmd *cobra.Command, args []string) error {
			l.read.Name = args[0]
			if err := (*importer.Options)(&l.read).Check(); err != nil {
				return fmt.Errorf("%w%w", app.ErrUsage, err)
			}
			ctx, stop := app.WithInterrupt(cmd.Context())
			defer stop()
			var in io.Reader
			var err error
			if args[0] == "-" && a.In != nil {
				in = a.Stdin(ctx, "keys and values")
			} else if in, err = app.OpenFile(ctx, "load", args[0]); err != nil {
				return err
			}
			if in, err = textfile.NewReader(in, l.encoding); err != nil {
				return fmt.Errorf("%w--encoding: %w", app.ErrUsage, err)
			}
			return loadFrom(ctx, a, &l, in)
		},
	}
	f := cmd.Flags()
	f.StringVar(&l.read.Format, "format", "", "read the file as `FORMAT`: "+strings.Join(importer.Formats(), ", "))
	_ = cmd.RegisterFlagCompletionFunc("format",
		cobra.FixedCompletions(importer.Formats(), cobra.ShellCompDirectiveNoFileComp))
	f.StringSliceVar(&l.read.Columns, "columns", nil, "the column `NAMES` of a table without a header, such as key,value")
	f.StringVar(&l.read.Key, "key", "", "store each object or row whole, under the value of its `FIELD`")
	f.BoolVar(&l.read.Flatten, "flatten", false, "store nested values under keys such as db/host")
	f.BoolVar(&l.read.AllowIncomplete, "allow-incomplete", false, "accept a dump that failed part-way")
	f.StringVar(&l.prefix, "prefix", "", "load only the keys that begin with `PREFIX`")
	f.BoolVar(&l.dryRun, "dry-run", false, "check the file and list its keys without storing them")
	app.RegisterEncoding(cmd, &l.encoding)
	return cmd
}

// maxWarnings is how many warnings a load reports.
const maxWarnings = 20

func (l *loader) warn(message string) {
	switch n := len(l.warnings); {
	case n < maxWarnings:
		l.warnings = append(l.warnings, message)
	case n == maxWarnings:
		l.warnings = append(l.warnings, "further warnings are not shown")
	}
}

// selected yields the items in the file whose keys have the prefix.
func (l *loader) selected(in io.Reader) iter.Seq2[client.Item, error] {
	l.read.Warn = l.warn
	return func(yield func(client.Item, error) bool) {
		for item, err := range client.Read(in, l.read) {
			l.items++
			if err == nil && !bytes.HasPrefix(item.Key, []byte(l.prefix)) {
				l.skipped++
			} else if !yield(item, err) {
				return
			}
		}
		switch l.items {
		case 0:
			l.warn("the file has no keys")
		case l.skipped:
			l.warn(fmt.Sprintf("no key in the file begins with %q", l.prefix))
		}
	}
}

func loadFrom(ctx context.Context, a *app.App, l *loader, in io.Reader) error {
	if l.dryRun {
		loaded, err := listItems(a, l.selected(in))
		return reportLoad(a, l, loaded, err)
	}
	a.Bulk = true
	c, err := a.Client(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	step, end := a.Progress(-1, "load")
	loaded, err := c.LoadItems(ctx, l.selected(in), step)
	end()
	return reportLoad(a, l, loaded, err)
}

// listItems prints the keys that a load would store, and counts them as it would. It needs no cluster.
func listItems(a *app.App, items iter.Seq2[client.Item, error]) (loaded client.Loaded, _ error) {
	seed, seen := maphash.MakeSeed(), map[uint64]bool{}
	for item, err := range items {
		switch hash := maphash.Bytes(seed, item.Key); {
		case err != nil:
			return loaded, err
		case item.Expires != 0 && item.Expires <= time.Now().UnixMilli():
			loaded.Ended++
		case seen[hash]:
			loaded.Again++
		default:
			seen[hash] = true
			loaded.Keys++
			if !a.JSON {
				fmt.Fprintln(a.Out, term.Legible(item.Key))
			}
		}
	}
	return loaded, nil
}

// reportLoad prints the warnings and counts of a load that ended with err.
func reportLoad(a *app.App, l *loader, loaded client.Loaded, err error) error {
	for _, w := range l.warnings {
		a.Notef("%s %s", a.Err.Warn("warning:"), term.Visible(w))
	}
	if a.JSON {
		err = errors.Join(err, a.PrintJSON(struct {
			Loaded   int      `json:"loaded"`
			Again    int      `json:"again,omitempty"`
			Ended    int      `json:"ended,omitempty"`
			Skipped  int      `json:"skipped,omitempty"`
			DryRun   bool     `json:"dry_run,omitempty"`
			Warnings []string `json:"warnings,omitempty"`
		}{loaded.Keys, loaded.Again, loaded.Ended, l.skipped, l.dryRun, l.warnings}))
	}
	text := "loaded " + app.Plural(loaded.Keys, "key")
	if l.dryRun {
		text = "would load " + app.Plural(loaded.Keys, "key")
	}
	if loaded.Again > 0 {
		text += fmt.Sprintf("; %d repeated (the last value wins)", loaded.Again)
	}
	if loaded.Ended > 0 {
		text += fmt.Sprintf("; %d already expired", loaded.Ended)
	}
	if l.skipped > 0 {
		text += fmt.Sprintf("; skipped %d without the prefix", l.skipped)
	}
	if err != nil {
		return fmt.Errorf("%s, then: %w", text, app.OneLine(err))
	}
	a.Notef("%s", text)
	return nil
}
