package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/events/textfile"
)

func (a *app) loadCommand() *cobra.Command {
	field, encoding := "", ""
	cmd := &cobra.Command{
		Use:   "load FILE",
		Short: "Put every key of a dump, a {\"key\":\"value\"} dictionary or a table",
		Long: "Put every key of a file anew. The file has JSON objects, each one of two things: an entry, as dht dump prints\n" +
			"them, when it has \"key\" or \"key64\"; otherwise a dictionary of texts, {\"key\":\"value\", …}. Or it is a table\n" +
			"(CSV) with the columns key and value, or what Consul, etcdctl or redis-dump exports. What is none of these ends\n" +
			"the load, is named by its line, and nothing of it is put; what stood before it stays, and how many keys that\n" +
			"are is said. With --key every object or row, whatever is in it, is put whole, under the key that its FIELD\n" +
			"holds. The file may be compressed by gzip. - reads stdin.",
		Example: "  dht load backup.jsonl\n  dht dump | dht -c other.toml load -\n  dht load people.jsonl --key id\n" +
			"  dht load prices.csv --key article --encoding windows-1252",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeFirst(completeFile("jsonl", "json", "csv", "tsv", "gz")),
		RunE: func(cmd *cobra.Command, args []string) error {
			read := client.ReadItems
			if field != "" {
				read = func(r io.Reader) iter.Seq2[client.Item, error] { return client.ReadObjects(r, field) }
			}
			ctx, stop := untilInterrupted(cmd.Context())
			defer stop()
			var in io.Reader
			var err error
			if args[0] == "-" && a.in != nil {
				in = a.stdin(ctx, "keys and values")
			} else if in, err = readFile(ctx, "load", args[0]); err != nil {
				return err
			}
			if in, err = textfile.NewReader(in, encoding); err != nil {
				return fmt.Errorf("%w--encoding: %w", errUsage, err)
			}
			return a.loadFrom(ctx, read(in))
		},
	}
	cmd.Flags().StringVar(&field, "key", "", "put whole objects, each under what its `FIELD` holds")
	registerEncoding(cmd, &encoding)
	return cmd
}

// registerEncoding lets people say what a text is in that does not say it itself.
func registerEncoding(cmd *cobra.Command, encoding *string) {
	cmd.Flags().StringVar(encoding, "encoding", "", "the text is in `ENCODING`, as in windows-1252; UTF-8 and UTF-16 are known")
}

func (a *app) loadFrom(ctx context.Context, items iter.Seq2[client.Item, error]) error {
	a.many = true
	c, err := a.client(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	step, end := a.progress(-1, "load")
	loaded, err := c.LoadItems(ctx, items, step)
	end()
	if a.json {
		err = errors.Join(err, a.printJSON(struct {
			Loaded int `json:"loaded"`
			Again  int `json:"again,omitempty"`
			Ended  int `json:"ended,omitempty"`
		}{loaded.Keys, loaded.Again, loaded.Ended}))
	}
	says := "loaded " + plural(loaded.Keys, "key")
	if loaded.Again > 0 {
		says += fmt.Sprintf("; %d came again, and the last one stands", loaded.Again)
	}
	if loaded.Ended > 0 {
		says += fmt.Sprintf("; %d had ended", loaded.Ended)
	}
	if err != nil {
		return fmt.Errorf("%s, then: %w", says, oneLine(err))
	}
	a.note("%s", says)
	return nil
}
