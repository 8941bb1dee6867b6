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

func (a *App) Doctor() *cobra.Command {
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
		ValidArgsFunction: CompleteFirst(a.CompleteConfigNode),
		RunE: func(cmd *cobra.Command, args []string) error {
			findings, err := a.runChecks(cmd.Context(), args)
			if err == nil {
				err = a.showFindings(findings)
			}
			if err == nil && slices.ContainsFunc(findings, func(f doctor.Finding) bool { return f.Level == doctor.Bad }) {
				return reportedError{ExitError(1)}
			}
			return err
		},
	}
}

// userError is an error that says what it says in plain words.
type userError struct{ error }

func (w userError) Error() string { return UserMessage(w.error) }

func (w userError) Unwrap() error { return w.error }

// runChecks runs the checks, for the node that args name or those that are here. Without a cluster file that can be
// read there is little to check.
func (a *App) runChecks(ctx context.Context, args []string) ([]doctor.Finding, error) {
	if a.IsExample() && len(args) == 1 { // a node that has joined without a cluster file has one of its own
		if kept, err := configs.FindKept(args[0], ""); err == nil {
			a.ConfigFile = kept
		}
	}
	c, err := a.LoadConfig()
	if err != nil {
		broken := doctor.Finding{Check: "file", Level: doctor.Bad, Says: UserMessage(err),
			Do: "mend it, or name another one with -c"}
		return append([]doctor.Finding{broken}, doctor.System(os.Getenv)...), nil
	}
	m := doctor.Machine{Config: c, Within: a.Timeout, Getenv: os.Getenv, NoDNS: a.NoDNS()}
	if len(args) == 1 {
		n, err := c.Node(args[0])
		if err != nil {
			return nil, err
		}
		m.Nodes = []configs.Node{n}
	} else {
		m.Nodes = a.LocalNodes(ctx, c)
	}
	if m.Status, err = a.NodeStatus(ctx); err != nil {
		if known := (adviceError{}); errors.As(err, &known) {
			err = known.error
		}
		m.Silence = userError{err}
	}
	return m.Examine(ctx), nil
}

func (a *App) NodeStatus(ctx context.Context) ([]client.NodeStatus, error) {
	c, err := a.ClientWithFallback(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.Status(ctx)
}

func (a *App) showFindings(findings []doctor.Finding) error {
	if a.JSON {
		for _, f := range findings {
			if err := a.PrintJSON(f); err != nil {
				return err
			}
		}
		return nil
	}
	colour := map[doctor.Level]func(string) string{doctor.OK: a.Out.Good, doctor.Warn: a.Out.Warn, doctor.Bad: a.Out.Bad}
	var rows [][]string
	for _, f := range findings {
		says := term.Visible(strings.ReplaceAll(f.Says, "\n", "; "))
		if f.Do != "" {
			says += " → " + a.Out.Bold(f.Do)
		}
		rows = append(rows, []string{f.Check, colour[f.Level](string(f.Level)), says})
	}
	a.Out.Table([]string{"CHECK", "IS", "BECAUSE"}, rows)
	return nil
}

// LocalNodes are the nodes of the file that run on this machine.
func (a *App) LocalNodes(ctx context.Context, c *configs.Config) []configs.Node {
	ctx, cancel := context.WithTimeout(ctx, a.Timeout)
	defer cancel()
	return doctor.Here(c, func(name string) bool { return doctor.HasKey(c, name) },
		func(host string) bool { return doctor.Local(ctx, host) })
}
