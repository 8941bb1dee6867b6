package keycmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/term"
	"dht/events"
)

// keyFilter holds the --node and --prefix flags of commands that iterate over keys.
type keyFilter struct{ node, prefix string }

func (l *keyFilter) register(a *app.App, cmd *cobra.Command) {
	cmd.Flags().StringVar(&l.node, "node", "", "only the keys of the node called `NAME`")
	cmd.Flags().StringVar(&l.prefix, "prefix", "", "only keys that begin with `TEXT`")
	_ = cmd.RegisterFlagCompletionFunc("node", a.CompleteNode)
}

// Keys returns the keys command.
func Keys(a *app.App) *cobra.Command {
	var l keyFilter
	cmd := &cobra.Command{
		Use:        "keys [NODE | PREFIX]",
		SuggestFor: []string{"ls", "list", "scan"},
		Short:      "List keys and the nodes that keep each",
		Long: "List the keys of the cluster, one line each: its nodes, the key, bytes of the value. With the name of a node, list\n" +
			"what that node keeps; any other word is what the keys begin with. All keys are there as long as more than half of\n" +
			"the owners of each answer. Otherwise what the others have is listed, and the exit status is 5.",
		Example:           "  dht keys\n  dht keys linux\n  dht keys user/\n  dht keys --prefix user/ --json",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: app.CompleteFirst(a.CompleteNode),
		RunE: a.WithClient(func(cmd *cobra.Command, c *client.Client, args []string) error {
			if err := l.parseArgs(cmd.Context(), c, args); err != nil {
				return err
			}
			return listKeys(cmd.Context(), a, c, l)
		}),
	}
	l.register(a, cmd)
	return cmd
}

// parseArgs interprets the argument as a node name if the cluster has such a node, and as a prefix otherwise.
func (l *keyFilter) parseArgs(ctx context.Context, c *client.Client, args []string) error {
	if len(args) == 0 {
		return nil
	}
	m, err := c.Map(ctx)
	switch {
	case err != nil:
		return err
	case m.Index(args[0]) >= 0:
		l.node = args[0]
	case l.prefix != "":
		return fmt.Errorf("%w%q is no node, and --prefix says already what the keys begin with", app.ErrUsage, args[0])
	default:
		l.prefix = args[0]
	}
	return nil
}

func listKeys(ctx context.Context, a *app.App, c *client.Client, l keyFilter) error {
	list := c.List(ctx, []byte(l.prefix))
	if l.node != "" {
		list = c.Keys(ctx, l.node, []byte(l.prefix))
	}
	var failures error
	for k, err := range list {
		switch {
		case errors.Is(err, events.ErrRefused): // every other node would refuse too
			return err
		case err != nil:
			failures = errors.Join(failures, err)
			continue
		case a.JSON:
			err = a.PrintJSON(k.Report())
		default:
			nodes := k.Node
			if len(k.Nodes) > 1 {
				nodes = strings.Join(k.Nodes, ",")
			}
			_, err = fmt.Fprintf(a.Out, "%s\t%s\t%d\n", term.Visible(nodes), term.Legible(k.Key), k.Bytes)
		}
		if err != nil {
			return err
		}
	}
	return app.OneLine(failures)
}
