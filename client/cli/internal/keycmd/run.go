package keycmd

import (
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
	"dht/client/internal/transient"
	"dht/events"
	"dht/events/util/sleep"
)

// runner holds the flags of dht run.
type runner struct {
	config   configuration
	override bool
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
			if r.config.prefix == "" { // probably an unset shell variable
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
	cmd.Flags().StringVar(&r.config.prefix, "prefix", "", "set a variable for each key that begins with `PREFIX`")
	cmd.Flags().BoolVar(&r.override, "override", false, "replace variables that are already set")
	cmd.Flags().DurationVar(&r.wait, "wait", 0, "keep trying for `DURATION` while the cluster is unavailable")
	registerAllow(cmd, &r.config.allowed)
	return cmd
}

// run reads the keys, and executes argv with them as its environment variables.
func (r *runner) run(ctx context.Context, a *app.App, argv []string) error {
	path, err := exec.LookPath(argv[0])
	if err != nil {
		return app.StartError(argv[0], err)
	}

	a.PrintsData() // the program's output may be data that is saved
	config, err := r.read(ctx, a)
	if err != nil {
		return fmt.Errorf("%s was not started: %w", argv[0], err)
	}
	if len(config.items) == 0 {
		return fmt.Errorf("%w: no key begins with %q, so %s was not started; list the keys with dht keys",
			events.ErrNotFound, config.prefix, argv[0])
	}
	if err := config.checkVariables(); err != nil {
		return err
	}

	// Stop catching signals before the last check of ctx. A signal that was caught after that check would only cancel
	// ctx, and the command would start all the same.
	signal.Reset(os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	env := addToEnvironment(os.Environ(), config.items, r.override)
	if ctx.Err() != nil {
		return events.ErrInterrupted
	}
	err = proc.Exec(path, argv, env)
	if errors.Is(err, syscall.E2BIG) {
		err = errors.New("the values are too large for an environment: move the largest to another prefix")
	}
	return app.StartError(argv[0], err)
}

// read returns the whole configuration. While the cluster is unavailable, it starts over until r.wait has passed.
func (r *runner) read(ctx context.Context, a *app.App) (configuration, error) {
	source := dumpSource{keyFilter: keyFilter{prefix: r.config.prefix}}
	deadline := time.Now().Add(r.wait)

	for attempt := 0; ; attempt++ {
		// Each attempt starts with a copy that has no items.
		config := r.config
		err := source.each(ctx, a, config.add)
		if !transient.Is(err) || time.Until(deadline) <= 0 {
			return config, err
		}

		if attempt == 0 {
			a.Cautionf("Waiting up to %v for the cluster: %s", r.wait, app.UserMessage(app.WithoutAdvice(err)))
		}
		if sleep.For(ctx, min(time.Second, time.Until(deadline))) != nil {
			return config, events.ErrInterrupted
		}
	}
}

// addToEnvironment adds items to env, whose elements are NAME=VALUE. A variable that is set already keeps its value,
// unless override is set.
func addToEnvironment(env []string, items []client.Item, override bool) []string {
	inherited := len(env)
	for _, item := range items {
		variable := string(item.Key) + "=" + string(item.Value)
		i := slices.IndexFunc(env[:inherited], func(other string) bool { return hasName(other, string(item.Key)) })
		if i < 0 {
			env = append(env, variable)
		} else if override {
			env[i] = variable
		}
	}
	return env
}

// hasName reports whether variable, which is NAME=VALUE, has the name. Windows ignores the case of names.
func hasName(variable, name string) bool {
	own, _, _ := strings.Cut(variable, "=")
	if runtime.GOOS == "windows" {
		return strings.EqualFold(own, name)
	}
	return own == name
}

const runHelp = `Run a command with a variable for each key that begins with PREFIX.

With --prefix blog/, the key blog/PORT sets PORT. Variables that are already set
keep their values unless you pass --override. The keys are read once.

COMMAND is not started if a key may be missing because nodes are down, if no key
has the prefix, or if a name or value cannot be a variable.

Users who can write to the prefix control the program, and every joined machine
is a writer. Variables that are known to load code, such as PATH, LD_PRELOAD,
BASH_ENV and NODE_OPTIONS, are an error unless --allow names them.

COMMAND runs without a shell, and receives stdin, stdout, stderr and signals.
The exit status is that of COMMAND, or else 2 for an unusable key, 3 if there is
none, 5 if the cluster is unavailable, and 126 or 127 if COMMAND cannot be run.`

const runExample = `  dht load .env --into blog/
  dht run --prefix blog/ -- ./server
  dht run --prefix blog/ --wait 5m -- ./server
  dht run --prefix blog/ --override --allow NODE_OPTIONS -- npm start`
