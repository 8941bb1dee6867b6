package keycmd

import (
	"fmt"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/term"
	"dht/events"
)

// getJSON is the JSON output of dht get.
type getJSON struct {
	client.KeyText
	Value   *string        `json:"value,omitempty"`
	Value64 []byte         `json:"value64,omitempty"`
	Version events.Version `json:"version"`
	Expires int64          `json:"expires,omitempty"`
	Node    string         `json:"node"`
}

// Get returns the get command.
func Get(a *app.App) *cobra.Command {
	return &cobra.Command{
		Use:               "get KEY",
		SuggestFor:        []string{"cat", "read"},
		Short:             "Print the value of a key",
		Long:              getHelp,
		Example:           getExample,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: app.CompleteFirst(a.CompleteKey),
		RunE: a.WithClient(func(cmd *cobra.Command, c *client.Client, args []string) error {
			result, err := c.Get(cmd.Context(), []byte(args[0]))
			if err != nil {
				return err
			}
			return printValue(a, result)
		}),
	}
}

func printValue(a *app.App, r client.Result) error {
	if a.JSON {
		out := getJSON{KeyText: client.TextOf(r.Key), Version: r.Version, Expires: r.Expires, Node: r.Node}
		if text := string(r.Value); utf8.ValidString(text) {
			out.Value = &text
		} else {
			out.Value64 = r.Value
		}
		return a.PrintJSON(out)
	}
	if a.Out.Live() {
		r.Value = escapeValue(a, r.Value)
	}
	if a.Out.Live() || a.Session != nil {
		r.Value = append(r.Value, '\n')
	}
	if _, err := a.Out.Write(r.Value); err != nil {
		return fmt.Errorf("print value: %w", err)
	}
	return nil
}

// escapeValue escapes control characters, so that a stored value cannot control the terminal.
func escapeValue(a *app.App, value []byte) []byte {
	text := term.Escaped(string(value), "\n\t")
	if text != string(value) {
		a.Notef("unprintable bytes are escaped, as in \\x1b; redirect the output to get the exact bytes")
	}
	return []byte(text)
}
