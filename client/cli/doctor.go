package cli

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/doctor"
	"dht/client/cli/term"
	"dht/configs"
)

func (a *app) doctorCommand() *cobra.Command {
	return &cobra.Command{
		Use:        "doctor [NODE]",
		SuggestFor: []string{"check", "diagnose"},
		Short:      "Check this machine for its nodes of the cluster file, and say what to do",
		Long: "Check whether this machine can run its nodes of the cluster file: that the file is good, and what is in\n" +
			"force; that ports are free, other nodes reached, names known, clocks alike, disks writable and certificates\n" +
			"valid. Which nodes those are it sees by their addresses; a leaf has none, so say its name. It changes\n" +
			"nothing, and may run before the nodes are started, or beside them. The exit status is 1 where something is\n" +
			"bad.",
		Example: "  dht doctor\n  dht -c mine.toml doctor phone\n" +
			"  dht doctor --json | jq -r 'select(.level==\"bad\").do'",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: completeFirst(a.completeOwnNode),
		RunE: func(cmd *cobra.Command, args []string) error {
			findings, err := a.examine(cmd.Context(), args)
			if err == nil {
				err = a.showFindings(findings)
			}
			if err == nil && slices.ContainsFunc(findings, func(f doctor.Finding) bool { return f.Level == doctor.Bad }) {
				return reported{exited(1)}
			}
			return err
		},
	}
}

// inWords is an error that says what it says in plain words.
type inWords struct{ error }

func (w inWords) Error() string { return userMessage(w.error) }

func (w inWords) Unwrap() error { return w.error }

// examine runs the checks, for the node that args name or those that are here. Without a cluster file that can be
// read there is little to check.
func (a *app) examine(ctx context.Context, args []string) ([]doctor.Finding, error) {
	if a.isExample() && len(args) == 1 { // a node that has joined without a cluster file has one of its own
		if kept, err := configs.FindKept(args[0], ""); err == nil {
			a.config = kept
		}
	}
	c, err := a.load()
	if err != nil {
		broken := doctor.Finding{Check: "file", Level: doctor.Bad, Says: userMessage(err),
			Do: "mend it, or name another one with -c"}
		return append([]doctor.Finding{broken}, doctor.System(os.Getenv)...), nil
	}
	m := doctor.Machine{Config: c, Within: a.timeout, Getenv: os.Getenv, NoDNS: a.noDNS()}
	if len(args) == 1 {
		n, err := c.Node(args[0])
		if err != nil {
			return nil, err
		}
		m.Nodes = []configs.Node{n}
	} else {
		m.Nodes = a.here(ctx, c)
	}
	if m.Status, err = a.nodes(ctx); err != nil {
		if known := (advised{}); errors.As(err, &known) {
			err = known.error
		}
		m.Silence = inWords{err}
	}
	return m.Examine(ctx), nil
}

func (a *app) nodes(ctx context.Context) ([]client.NodeStatus, error) {
	c, err := a.anyPath(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.Status(ctx)
}

func (a *app) showFindings(findings []doctor.Finding) error {
	if a.json {
		for _, f := range findings {
			if err := a.printJSON(f); err != nil {
				return err
			}
		}
		return nil
	}
	colour := map[doctor.Level]func(string) string{doctor.OK: a.out.Good, doctor.Warn: a.out.Warn, doctor.Bad: a.out.Bad}
	var rows [][]string
	for _, f := range findings {
		says := term.Visible(strings.ReplaceAll(f.Says, "\n", "; "))
		if f.Do != "" {
			says += " → " + a.out.Bold(f.Do)
		}
		rows = append(rows, []string{f.Check, colour[f.Level](string(f.Level)), says})
	}
	a.out.Table([]string{"CHECK", "IS", "BECAUSE"}, rows)
	return nil
}

// here are the nodes of the file that run on this machine.
func (a *app) here(ctx context.Context, c *configs.Config) []configs.Node {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	return doctor.Here(c, func(name string) bool { return doctor.HasKey(c, name) },
		func(host string) bool { return doctor.Local(ctx, host) })
}
