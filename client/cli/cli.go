// Package cli is the command line, one file a command. A node's parts are wired
// together in package host. It may import everything but the paths to a node.
//
// Data goes to stdout, messages to stderr; `--json` output is a contract.
package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"dht/client/cli/term"
	"dht/events"
)

// ExitOK is the exit status of a command that did its work. Package events says
// which status a failure has.
const ExitOK = 0

// exitConfig is that of a node or broker which would fail again: EX_CONFIG of sysexits.h.
const exitConfig = 78

// Main runs the program on the process's arguments and returns its exit status.
// The first interrupt ends a command gently, a second one at once.
func Main() int {
	if os.Getenv("GOGC") == "" {
		tuneGC(gcCycle{})
	}
	ctx, stop := signal.NotifyContext(context.Background(), append(terminationSignals(), os.Interrupt)...)
	defer stop()
	context.AfterFunc(ctx, func() {
		// A terminal that closes sends a SIGHUP, and its shell another. That one is received as well, not
		// ignored: Go dies of a signal that comes while it begins to ignore it.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
		stop()
	})
	return Run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
}

// terminationSignals are the signals that ask the program to end.
func terminationSignals() []os.Signal {
	if signal.Ignored(syscall.SIGHUP) { // nohup says so
		return []os.Signal{syscall.SIGTERM}
	}
	return []os.Signal{syscall.SIGTERM, syscall.SIGHUP} // SIGHUP: the terminal closes
}

// Run runs one command line and returns its exit status.
func Run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	a := &App{In: stdin, Out: term.New(stdout), Err: term.New(stderr), Flags: DefaultFlags()}
	a.OnClusterName = func(cluster string) { a.Notef("this is the cluster %q", cluster) }
	root := a.newRoot(a.commandGroups())
	initCompletion(root)
	_, err := a.execute(ctx, root, args)
	if err == nil {
		return ExitOK
	}
	a.PrintError(ctx, err)
	return ExitStatus(ctx, err)
}

// execute runs one command line on a tree of commands that was made for it, and
// returns the command that ran. What cannot be understood is errUsage.
func (a *App) execute(ctx context.Context, root *cobra.Command, args []string) (*cobra.Command, error) {
	root.SetArgs(args)
	root.SetFlagErrorFunc(flagError(args))
	root.SetIn(a.In)
	root.SetOut(a.Out)
	root.SetErr(a.Err)
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		err = a.Out.Err()
	}
	if err != nil && !a.Started {
		err = fmt.Errorf("%w%w", ErrUsage, err)
		a.JSON = a.JSON || slices.Contains(args, "--json")
	}
	return cmd, err
}

// ErrUsage marks a command line that could not be understood. It adds no words:
// the error behind it has them.
const ErrUsage = markerError("")

type markerError string

func (m markerError) Error() string { return string(m) }

// ExitError is the status of a process that did this one's work, and said why.
type ExitError int

func (e ExitError) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

func (a *App) PrintError(ctx context.Context, err error) {
	if errors.As(err, new(reportedError)) {
		return
	}
	if ctx.Err() != nil && !errors.Is(err, events.ErrInterrupted) { // whatever it was that did not succeed any more
		err = events.ErrInterrupted
	}
	switch {
	case a.JSON:
		code := errorCode(err)
		_ = term.WriteJSON(a.Err, struct {
			Error string      `json:"error"`
			Code  events.Code `json:"code"`
		}{UserMessage(err), code})
	case a.Quiet && errors.Is(err, events.ErrNotFound):
	default:
		text := strings.Replace(UserMessage(err), "is the cluster up?", "is the cluster up? dht doctor says what is wrong", 1)
		fmt.Fprintf(a.Err, "dht: %s\n", term.Escaped(text, "\n"))
	}
}

// WithInterrupt is ctx for work that says, when it is interrupted, how far it
// has come.
func WithInterrupt(ctx context.Context) (context.Context, context.CancelFunc) {
	inner, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { cancel(events.ErrInterrupted) })
	return inner, func() { stop(); cancel(nil) }
}

func errorCode(err error) events.Code {
	code := events.CodeOf(err)
	if code == events.ErrInternal && errors.Is(err, ErrUsage) {
		return events.ErrUsage
	}
	return code
}

// permanentError is an error of a service that no new start will mend.
type permanentError struct{ error }

func (s permanentError) Unwrap() error { return s.error }

// MarkPermanent marks what somebody has to mend before a node can run: the unit file does not start it again.
func MarkPermanent(err error) error {
	if errors.Is(err, events.ErrConfig) || errors.Is(err, events.ErrWrongFolder) ||
		errors.Is(err, events.ErrWrongCluster) {
		return permanentError{err}
	}
	return err
}

func ExitStatus(ctx context.Context, err error) int {
	if errors.As(err, new(permanentError)) && ctx.Err() == nil {
		return exitConfig
	}
	if status := ExitError(0); errors.As(err, &status) {
		return int(status)
	}
	code := errorCode(err)
	interrupted := ctx.Err() != nil || errors.Is(err, events.ErrInterrupted)
	if interrupted && code.ExitStatus() != events.ErrUsage.ExitStatus() {
		code = events.ErrInterrupted
	}
	return code.ExitStatus()
}

// App is what every command shares.
type App struct {
	In       io.Reader
	Out, Err *term.Terminal
	Started  bool          // the command line was understood
	answers  *bufio.Reader // to what was asked; nil before the first question
	Flags
}

func (a *App) newRoot(groups []group) *cobra.Command {
	root := &cobra.Command{
		Use:   "dht",
		Short: "A hash table spread over the machines you already have",
		Long: "A hash table spread over the machines you already have, by placement rules\n" +
			"you can read aloud, on a NATS message bus without a central server.",
		Example: "  dht demo                    the whole experiment in one process\n" +
			"  dht up                      three nodes on this machine\n" +
			"  dht put greeting hello      from another terminal\n" +
			"  dht shell                   the same at a prompt\n" +
			"  dht help put                what a command does, with examples\n" +
			"  dht doctor                  what is wrong on this machine, and what to do",
		Version:                    BuildVersion(),
		SilenceUsage:               true,
		SilenceErrors:              true,
		SuggestionsMinimumDistance: 2,
		Args:                       rejectUnknownCommand,
		RunE:                       func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			err := rejectEmptyFlags(cmd)
			if err == nil {
				err = a.Check()
			}
			if err == nil && a.Session == nil { // in a shell others may be looking names up
				a.UseDNS()
			}
			a.Started = err == nil
			return err
		},
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	root.CompletionOptions.SetDefaultShellCompDirective(cobra.ShellCompDirectiveNoFileComp)
	a.Flags.Register(root.PersistentFlags())
	_ = root.MarkPersistentFlagFilename("config", "toml")
	_ = root.RegisterFlagCompletionFunc("level", cobra.FixedCompletions(
		[]cobra.Completion{"one", "quorum", "all"}, cobra.ShellCompDirectiveNoFileComp))
	for _, group := range groups {
		root.AddGroup(&group.Group)
		for _, cmd := range group.commands {
			cmd.GroupID = group.ID
			cmd.Args = withUsageError(cmd.Args)
			root.AddCommand(cmd)
		}
	}
	root.AddCommand(a.Child())
	initHelp(root)
	acceptDays(root)
	return root
}

// group is commands that belong together.
type group struct {
	cobra.Group
	inShell  bool // the prompt has them too
	commands []*cobra.Command
}

func (a *App) commandGroups() []group {
	return []group{
		{cobra.Group{ID: "keys", Title: "Keys:"}, true, []*cobra.Command{
			a.Put(), a.Get(), a.Delete(), a.Keys(), a.Explain(),
			a.Dump(), a.Load(), a.Scatter(),
		}},
		{cobra.Group{ID: "cluster", Title: "The cluster:"}, true, []*cobra.Command{
			a.Status(), a.Top(), a.Monitor(), a.Watch(), a.Rules(), a.Apply(),
			a.Drain(), a.Replace(), a.ConfirmLoss(), a.Bench(),
		}},
		{cobra.Group{ID: "run", Title: "Run it:"}, false, []*cobra.Command{
			a.Demo(), a.Up(), a.shellCommand(), a.Node(), a.Broker(),
			a.Fsck(), a.Journal(),
		}},
		{cobra.Group{ID: "machines", Title: "Over several machines:"}, false, []*cobra.Command{
			a.Init(), a.Doctor(), a.Certs(), a.Users(),
		}},
	}
}
