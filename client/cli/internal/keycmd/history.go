package keycmd

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/term"
	"dht/events"
	"dht/nodes/redis/collection"
)

// History returns the history command.
func History(a *app.App) *cobra.Command {
	var limit uint16
	cmd := &cobra.Command{
		Use:               "history KEY",
		SuggestFor:        []string{"versions", "revisions"},
		Short:             "List the earlier values of a key",
		Long:              historyHelp,
		Example:           historyExample,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: app.CompleteFirst(a.CompleteKey),
		RunE: a.WithClient(func(cmd *cobra.Command, c *client.Client, args []string) error {
			status := func(string) {}
			if a.Err.Live() {
				status = a.StatusLine()
			}
			status("reading history…")
			h, err := c.History(cmd.Context(), []byte(args[0]), int(limit))
			status("")
			if err != nil {
				return err
			}
			return printHistory(a, h)
		}),
	}
	cmd.Flags().Uint16VarP(&limit, "limit", "n", 100, "list the newest `N` values; 0 lists all")
	return cmd
}

func printHistory(a *app.App, h client.History) error {
	for _, node := range slices.Sorted(maps.Keys(h.Missing)) {
		a.Notef("without the history of %s: %s", term.Visible(node), term.Visible(h.Missing[node].Error()))
	}
	if len(h.Revisions) == 0 {
		return fmt.Errorf("%w: the key has had no value since %s", events.ErrNotFound, h.Since.Format(timeLayout))
	}
	var rows [][]string
	for _, r := range h.Revisions {
		if !a.JSON {
			rows = append(rows, []string{r.Time.Format(timeLayout), r.Version.String(), describeRevision(r)})
		} else if err := a.PrintJSON(r); err != nil {
			return err
		}
	}
	if !a.JSON {
		a.Out.Table([]string{"TIME", "VERSION", "VALUE"}, rows)
	}
	if h.More {
		a.Notef("there are older values: --limit 0 lists all")
	}
	return a.Out.Err()
}

func describeRevision(r client.Revision) string {
	value := r.Value
	if c, ok := collection.Decode(value); ok {
		value = []byte(c.String())
	}
	text := term.Legible(value)
	if short := fmt.Sprintf("%.60s", text); short != text {
		text = fmt.Sprintf("%s… (%d bytes)", short, len(r.Value))
	}
	if r.Deleted {
		text = "(deleted)"
	}
	if r.Expires != 0 {
		text += " (until " + time.UnixMilli(r.Expires).Format(time.RFC3339) + ")"
	}
	if r.Before {
		text += " (written earlier)"
	}
	if r.Unconfirmed {
		text += " (unconfirmed)"
	}
	return text
}
