package keycmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"dht/client"
	"dht/client/cli/internal/app"
	"dht/client/cli/internal/proc"
	"dht/events"
	"dht/events/util/prose"
)

// runner holds the flags of dht run.
type runner struct {
	prefixes []string
	allowed  []string
	override bool
	restart  bool
	wait     time.Duration
}

// Run returns the run command.
func Run(a *app.App) *cobra.Command {
	var r runner
	cmd := &cobra.Command{
		Use:                   "run --prefix PREFIX [flags] -- COMMAND [ARG…]",
		DisableFlagsInUseLine: true,
		SuggestFor:            []string{"env"},
		Short:                 "Run a command with keys as its environment variables",
		Long:                  runHelp,
		Example:               runExample,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || !cmd.Flags().Changed("prefix") {
				return errors.New("a prefix and a command are required")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(r.prefixes) == 0 || slices.Contains(r.prefixes, "") { // probably an unset shell variable
				return fmt.Errorf("%w--prefix is empty: name the program's keys, as in --prefix blog/", app.ErrUsage)
			}
			if r.wait < 0 {
				return fmt.Errorf("%w--wait is negative: pass a duration such as 5m", app.ErrUsage)
			}
			return r.run(cmd.Context(), a, args)
		},
	}

	cmd.CompletionOptions.SetDefaultShellCompDirective(cobra.ShellCompDirectiveDefault)
	cmd.Flags().SetInterspersed(false) // flags after COMMAND are its own
	cmd.Flags().StringArrayVar(&r.prefixes, "prefix", nil,
		"set a variable for each key that begins with `PREFIX`; may be repeated")
	cmd.Flags().BoolVar(&r.restart, "restart", false, "restart COMMAND when its variables change")
	cmd.Flags().BoolVar(&r.override, "override", false, "replace variables that are already set")
	cmd.Flags().DurationVar(&r.wait, "wait", 0, "keep trying for `DURATION` while the cluster is unavailable")
	registerAllow(cmd, &r.allowed)
	return cmd
}

// run reads the keys, and executes argv with them as its environment variables.
func (r *runner) run(ctx context.Context, a *app.App, argv []string) error {
	path, err := exec.LookPath(argv[0])
	if err != nil {
		return app.StartError(argv[0], err)
	}

	a.PrintsData() // the program's output may be data that is saved
	if r.restart {
		return r.runRestarting(ctx, a, argv)
	}

	var variables []client.Item
	err = a.WaitForCluster(ctx, r.wait, func() error {
		c, err := a.Client(ctx)
		if err != nil {
			return err
		}
		defer c.Close()
		variables, err = r.read(ctx, c)
		return err
	})
	if err != nil {
		return fmt.Errorf("%s was not started: %w", argv[0], err)
	}
	env, ignored := addToEnvironment(os.Environ(), variables, r.override)
	noteIgnored(a, ignored)

	// Stop catching signals before the last check of ctx. A signal that was caught after that check would only cancel
	// ctx, and the command would start all the same.
	signal.Reset(os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	if ctx.Err() != nil {
		return events.ErrInterrupted
	}
	return startError(argv[0], proc.Exec(path, argv, env))
}

// startError is like [app.StartError], for a command whose environment comes from keys.
func startError(name string, err error) error {
	if errors.Is(err, syscall.E2BIG) {
		err = errors.New("the values are too large for an environment: move the largest to another prefix")
	}
	return app.StartError(name, err)
}

// read returns the variables of all prefixes, sorted by name. Of two with the same name, that of the later prefix wins.
func (r *runner) read(ctx context.Context, c *client.Client) (variables []client.Item, _ error) {
	for _, prefix := range slices.Backward(r.prefixes) {
		items, err := r.readPrefix(ctx, c, prefix)
		if err != nil {
			return nil, err
		}
		variables = append(variables, items...)
	}

	slices.SortStableFunc(variables, func(a, b client.Item) int { return strings.Compare(nameOf(a.Key), nameOf(b.Key)) })
	return slices.CompactFunc(variables, func(a, b client.Item) bool { return nameOf(a.Key) == nameOf(b.Key) }), nil
}

// readPrefix returns the variables of one prefix. It fails if there is none, or if one is unusable or may be missing.
func (r *runner) readPrefix(ctx context.Context, c *client.Client, prefix string) ([]client.Item, error) {
	config := configuration{prefix: prefix, allowed: r.allowed}
	var failures error
	for item, err := range c.Dump(ctx, "", []byte(prefix)) {
		// With app/ and app/prod/, the keys of the longer prefix are not variables of the shorter one too.
		isNested := func(other string) bool { return len(other) > len(prefix) && bytes.HasPrefix(item.Key, []byte(other)) }
		switch {
		case errors.Is(err, events.ErrRefused): // every other node would refuse too
			return nil, fmt.Errorf("--prefix %s: %w", prefix, err)
		case err != nil:
			failures = errors.Join(failures, err)
		case !slices.ContainsFunc(r.prefixes, isNested):
			if err := config.add(item); err != nil {
				return nil, err
			}
		}
	}

	switch {
	case ctx.Err() != nil:
		return nil, events.ErrInterrupted
	case failures != nil:
		return nil, app.OneLine(failures)
	case len(config.items) == 0: // a typo must not start the program with the defaults of another prefix
		return nil, fmt.Errorf("%w: no key begins with %q; list the keys with dht keys", events.ErrNotFound, prefix)
	}
	return config.items, config.checkVariables()
}

// addToEnvironment adds items to env, whose elements are NAME=VALUE. A variable that is set already keeps its value,
// unless override is set. ignored names those that thereby differ from their items.
func addToEnvironment(env []string, items []client.Item, override bool) (_, ignored []string) {
	inherited := len(env)
	for _, item := range items {
		variable := string(item.Key) + "=" + string(item.Value)
		i := slices.IndexFunc(env[:inherited], func(other string) bool { return hasName(other, item.Key) })
		switch {
		case i < 0:
			env = append(env, variable)
		case override:
			env[i] = variable
		case env[i][len(item.Key):] != variable[len(item.Key):]:
			ignored = append(ignored, string(item.Key))
		}
	}
	return env, ignored
}

// noteIgnored names the keys that the command does not get. Their values may be secrets.
func noteIgnored(a *app.App, names []string) {
	if len(names) > 0 {
		a.Cautionf("warning: the environment has another value for %s, which wins; to use the cluster's, pass --override",
			prose.List(names))
	}
}

// hasName reports whether variable, which is NAME=VALUE, has the name.
func hasName(variable string, name []byte) bool {
	own, _, found := strings.Cut(variable, "=")
	return found && len(own) == len(name) && nameOf([]byte(own)) == nameOf(name)
}

// nameOf returns the form in which the system compares the name of a variable. Windows ignores its case.
func nameOf(name []byte) string {
	if runtime.GOOS == "windows" {
		return strings.ToUpper(string(name))
	}
	return string(name)
}

const runHelp = `Run a command with a variable for each key that begins with PREFIX.

With --prefix blog/, the key blog/PORT sets PORT. If --prefix is repeated, the
later one wins. Variables that are already set keep their values unless you pass
--override; a warning names those that differ.

COMMAND is not started if a key may be missing because nodes are down, if any
prefix has no key, or if a name or value cannot be a variable.

The keys are read once, unless you pass --restart. COMMAND is then restarted
when its variables have changed and the keys have been quiet for a second, or
after ten seconds at most. It and its descendants get SIGTERM, and SIGKILL after
10 s; also if dht run is killed. During an outage, or while the keys are gone or
unusable, COMMAND keeps running. If it ends by itself, so does dht run. Ctrl-Z
does not suspend it. A helper process, dht lock-guard, runs beside it.

Users who can write to the prefix control the program, and every joined machine
is a writer. Variables that are known to load code, such as PATH, LD_PRELOAD,
BASH_ENV and NODE_OPTIONS, are an error unless --allow names them.

COMMAND runs without a shell, and receives stdin, stdout, stderr and signals.
The exit status is that of COMMAND, or else 2 for an unusable key, 3 if there is
none, 5 if the cluster is unavailable, and 126 or 127 if COMMAND cannot be run.`

const runExample = `  dht load .env --into blog/
  dht run --prefix blog/ -- ./server
  dht run --prefix common/ --prefix prod/ --restart --wait 5m -- ./server
  dht run --prefix blog/ --override --allow NODE_OPTIONS -- npm start`
