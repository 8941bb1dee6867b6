// Package servicecmd implements dht service, which registers a node with systemd, launchd or Termux.
//
// For each service manager, a pure function returns a plan: the files to write and the commands to run.
package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/events"
	"dht/events/shellword"
	"dht/nodes/placement"
)

const serviceHelp = `Run this machine's node in the background, and start it at boot.

This works with systemd, with launchd on macOS, and with Termux on Android. Run
it as the user who ran dht init or dht join, without sudo.`

const installHelp = `Install this machine's node as a service, and start it.

The service uses this program, cluster file and data directory, wherever they
are now. It gets DHT_DNS, DHT_INSECURE and the paths of NATS credentials from
your environment, but no password. Installing again replaces the service.

The command waits until the node has reached a peer. If the node is running in
a terminal, the service takes over when you stop it there.`

const uninstallHelp = `Stop this machine's node, and remove its service.

The node keeps its data and files, and stays in the cluster map. To take the
machine out of the cluster, run dht drain first.`

// options are the arguments and flags of a subcommand.
type options struct {
	node      string // empty for this machine's node
	redis     string
	printOnly bool
}

// Service returns the service command.
func Service(a *app.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "service",
		Short:   "Run this machine's node at boot",
		Long:    serviceHelp,
		Example: "  dht service install\n  dht service uninstall",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	var o options
	add := func(verb, short, long string, run func(context.Context, *app.App, options) error) *cobra.Command {
		sub := &cobra.Command{Use: verb + " [NAME]", Short: short, Long: long, Args: cobra.MaximumNArgs(1),
			Example:           fmt.Sprintf("  dht service %s\n  dht service %[1]s pi --print", verb),
			ValidArgsFunction: app.CompleteFirst(a.CompleteConfigNode)}
		sub.Flags().BoolVar(&o.printOnly, "print", false, "only show the files and commands")
		sub.RunE = func(cmd *cobra.Command, args []string) error {
			o.node = cmd.Flags().Arg(0)
			return run(cmd.Context(), a, o)
		}
		cmd.AddCommand(sub)
		return sub
	}
	installCmd := add("install", "Install and start the service", installHelp, install)
	app.RegisterRedis(installCmd, &o.redis)
	add("uninstall", "Stop and remove the service", uninstallHelp, uninstall)
	return cmd
}

// Check checks the preconditions of [Install] for a cluster file that need not exist yet. It may enable lingering.
func Check(ctx context.Context, config, node, redis string) error {
	s := newService(config, node, "")
	s.redis = redis
	p, err := planFor(s)
	if err := cmp.Or(err, checkProgram(s.program, s.config)); err != nil {
		return err
	}
	return runSteps(ctx, p.check)
}

// Install does what dht service install does for the named node.
func Install(ctx context.Context, a *app.App, node, redis string) error {
	return install(ctx, a, options{node: node, redis: redis})
}

// InstallCommand returns the command that installs a service with the given value of --redis, which may be empty.
func InstallCommand(redis string) string {
	if redis == "" {
		return "dht service install"
	}
	return "dht service install --redis " + shellword.Join(redis)
}

func install(ctx context.Context, a *app.App, o options) error {
	s, p, err := prepare(ctx, a, o)
	if err == nil && usesPackagedUnit(s) {
		err = checkPackagedData(s)
	}
	steps := slices.Concat(p.check, p.install)
	switch err := cmp.Or(err, s.unlisted, checkProgram(s.program, s.config)); {
	case err != nil:
		return err
	case o.printOnly:
		return printSteps(a.Out, steps)
	}
	if os.Getenv("NATS_PASSWORD") != "" {
		a.Notef("NATS_PASSWORD is not passed to the service. For an external NATS server, use NATS_CREDS or NATS_NKEY.")
	}
	if s.data != "" && !s.hasData && !usesPackagedUnit(s) {
		a.Notef("%s starts with a new data directory, %s.", s.node, s.data)
	}
	if s.redis == "" && s.lastRedis != "" {
		a.Notef("%s last ran with --redis, but the service will not. To keep that address, run: %s",
			s.node, a.CommandLine(InstallCommand(s.lastRedis)))
	}
	began := time.Now()
	if err := runSteps(ctx, steps); err != nil {
		return err
	}
	a.Notef("Installed the service of %s. It starts at boot.\n\nLog:      %s\nRestart:  %s\n%s",
		s.node, shellword.Join(p.log...), shellword.Join(p.restart...), p.note)
	state, err := awaitNode(ctx, a, s.node, began)
	if err != nil {
		log, _ := runCommand(ctx, p.log)
		a.Notef("%s", log)
		return app.WithAdvice(err, "the service stays installed: run "+a.CommandLine("dht doctor"))
	}
	a.Notef("%s", state)
	return nil
}

func uninstall(ctx context.Context, a *app.App, o options) error {
	s, p, err := prepare(ctx, a, o)
	switch {
	case err != nil:
		return err
	case o.printOnly:
		return printSteps(a.Out, p.uninstall)
	case !exists(p.installed):
		a.Notef("%s has no service: there is no %s.", s.node, p.installed)
		return nil
	}
	if err := runSteps(ctx, p.uninstall); err != nil {
		return err
	}
	a.Notef("Removed the service of %s. Its data and files remain, and only dht drain %[1]s ends its membership.",
		s.node)
	return nil
}

// StartCommand returns the command that starts the service of a node, or "" if none is installed.
func StartCommand(ctx context.Context, a *app.App, node string) string {
	if _, p, err := prepare(ctx, a, options{node: node}); err == nil && exists(p.installed) {
		return shellword.Join(p.restart...)
	}
	return ""
}

const startTimeout = 30 * time.Second

// awaitNode waits until the node works, and describes its state.
func awaitNode(ctx context.Context, a *app.App, node string, began time.Time) (string, error) {
	for deadline := time.Now().Add(startTimeout); ; {
		state, err := probeNode(ctx, a, node, began)
		if errors.Is(err, events.ErrRefused) {
			return "Could not check the node: " + app.UserMessage(err), nil
		}
		if err == nil || time.Now().After(deadline) {
			return state, err
		}
		if err := pause(ctx); err != nil {
			return "", err
		}
	}
}

// probeNode is one attempt of [awaitNode].
func probeNode(ctx context.Context, a *app.App, node string, began time.Time) (string, error) {
	c, err := a.ClientWithFallback(ctx)
	if err != nil {
		return "", app.WithoutAdvice(err)
	}
	defer c.Close()
	nodes, err := c.Status(ctx)
	if err != nil {
		return "", err
	}
	if !slices.ContainsFunc(nodes, func(n client.NodeStatus) bool { return n.Name == node }) && c.Answers(ctx, node) {
		return node + " is running, but is not in the cluster map.", nil
	}
	return nodeState(nodes, node, time.Since(began))
}

// nodeState describes a node whose service has the given age, or returns what it still lacks.
func nodeState(nodes []client.NodeStatus, node string, age time.Duration) (string, error) {
	isNeededPeer := func(n client.NodeStatus) bool { // a phone may be away
		rule, _ := placement.ParseRule(n.Rule)
		return n.Name != node && !rule.Confines()
	}
	i := slices.IndexFunc(nodes, func(n client.NodeStatus) bool { return n.Name == node })
	switch {
	case i < 0 || !nodes[i].Up:
		return "", fmt.Errorf("%w from %s", events.ErrUnreachable, node)
	case time.Duration(nodes[i].Info.UptimeMS)*time.Millisecond > age:
		return node + " is running in another process. The service takes over when that ends.", nil
	case slices.ContainsFunc(nodes, isNeededPeer) && len(app.NodeAddresses(nodes)) == 1:
		return "", fmt.Errorf("%w from the peers of %s", events.ErrUnreachable, node)
	}
	return node + " is running.", nil
}
