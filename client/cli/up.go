package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"dht/configs"
	"dht/events"
)

func (a *App) Up() *cobra.Command {
	var procfile string
	var insecure bool
	cmd := &cobra.Command{
		Use:        "up [NAME…]",
		SuggestFor: []string{"start", "run"},
		Short:      "Run the Procfile: every node a process of its own",
		Long: "Run the processes of the Procfile (or, where there is none, this machine's nodes of the cluster file)\n" +
			"until interrupted, and say what to type next when the nodes are ready. A process that dies leaves the others\n" +
			"running. As foreman does, it reads .env beside the Procfile, and gives each process a PORT: 5000, 5100 …, which\n" +
			"nodes do not use.",
		Example: "  dht up\n  dht up linux mac",
		ValidArgsFunction: func(cmd *cobra.Command, names []string, begun string) (
			[]cobra.Completion, cobra.ShellCompDirective) {
			return a.completeProcess(cmd.Context(), procfile, names, begun)
		},
		RunE: func(cmd *cobra.Command, names []string) error {
			if err := a.RequireBus(cmd); err != nil {
				return err
			}
			list, err := a.listProcesses(cmd.Context(), procfile, names)
			if err != nil {
				return err
			}
			if insecure {
				for i := range list {
					list[i].env = append(list[i].env, InsecureVariable+"=1")
				}
			}
			if os.Getpid() == 1 { // whose orphans somebody has to reap
				return runAsInit()
			}
			return a.runAll(cmd.Context(), list)
		},
	}
	cmd.Flags().StringVarP(&procfile, "file", "f", "", "`FILE` to run; without it, ./Procfile")
	cmd.Flags().BoolVar(&insecure, "insecure", false, "say --insecure to each node")
	return cmd
}

func (a *App) listProcesses(ctx context.Context, procfile string, names []string) (list []process, err error) {
	if procfile == "" && !a.ConfigGiven() {
		if _, err := os.Stat("Procfile"); err == nil {
			procfile = "Procfile"
		}
	}
	if procfile != "" {
		list, err = a.loadProcfile(procfile)
	} else {
		list, err = a.nodeProcesses(ctx, len(names) > 0)
	}
	if err != nil {
		return nil, err
	}
	return selectProcesses(list, names)
}

// loadProcfile reads a Procfile with the environment beside it, which may name the
// cluster file.
func (a *App) loadProcfile(path string) ([]process, error) {
	env, err := readEnvironment(filepath.Join(filepath.Dir(path), ".env"))
	if err != nil {
		return nil, err
	}
	list, err := readProcfile(path, env)
	if err != nil {
		return nil, err
	}
	if file := env["DHT_CONFIG"]; file != "" && !a.ConfigGiven() {
		a.SetConfig(file)
	}
	_, err = a.LoadConfig() // one error here, rather than one of each node
	return list, err
}

// nodeProcesses is the Procfile of the cluster file: each node a process of its own. Those of other machines are left out
// unless chosen: the folder in which a cluster was made has the keys of all, and they would start here, too.
func (a *App) nodeProcesses(ctx context.Context, chosen bool) (list []process, err error) {
	config, err := a.LoadConfig()
	if err != nil {
		return nil, err
	}
	nodes := config.Nodes
	if !chosen && slices.ContainsFunc(nodes, func(n configs.Node) bool { return n.Advertise != "" }) {
		if nodes = a.LocalNodes(ctx, config); len(nodes) == 0 {
			return nil, fmt.Errorf("%w: no node of %s is on this machine, by its addresses: name one, as in dht up %s",
				events.ErrConfig, config.File, config.Nodes[0].Name)
		}
	}
	for _, n := range nodes {
		list = append(list, process{name: n.Name, command: "dht node " + n.Name})
	}
	return list, nil
}

// simpleCommand is a command without anything that only a shell understands.
var simpleCommand = regexp.MustCompile(`^[\w./-]+( [\w./:=@%,+-]+)*$`)

// killAfter is how long a process has to end after SIGTERM.
const killAfter = 5 * time.Second

// runAll runs processes until ctx ends or all have ended. It fails when one did.
func (a *App) runAll(ctx context.Context, list []process) error {
	forget, err := a.relocateExample(ctx, list)
	if err != nil {
		return err
	}
	defer forget()
	if err := KillChildrenOnExit(); err != nil {
		return err
	}
	env, remove, err := a.childEnv()
	if err != nil {
		return err
	}
	defer remove()
	began := time.Now()
	running, oneEnded := context.WithCancel(ctx)
	defer oneEnded()
	logs := &prefixer{out: a.Err, width: maxNameWidth(list)}
	failures := make([]error, len(list))
	var wait, announcing sync.WaitGroup
	for i, p := range list {
		wait.Go(func() {
			defer oneEnded()
			failures[i] = a.runProcess(ctx, p, env, logs.writer(i, p.name))
		})
	}
	announcing.Go(func() { a.announceReady(ctx, running, list, began) })
	wait.Wait()
	announcing.Wait()
	failure := errors.Join(failures...)
	if failure != nil && ctx.Err() == nil {
		failure = errors.Join(failure, a.alreadyRunningError(ctx, list, began))
	}
	return OneLine(failure)
}

// childEnv puts this binary first on PATH, under the name that Procfiles
// know, asks for lines that people read, and hands the cluster file on.
func (a *App) childEnv() (env []string, remove func(), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, nil, fmt.Errorf("find this program: %w", err)
	}
	folder, remove := filepath.Dir(self), func() {}
	if name := filepath.Base(self); name != "dht" && name != "dht.exe" {
		if folder, err = os.MkdirTemp("", "dht-up-"); err == nil {
			remove = func() { _ = os.RemoveAll(folder) }
			err = InstallAsDHT(self, folder)
		}
		if err != nil {
			return nil, remove, fmt.Errorf("make dht known to the Procfile: %w", err)
		}
	}
	env = append(os.Environ(), a.LogFormatEnv(), "PATH="+folder+string(os.PathListSeparator)+os.Getenv("PATH"))
	if a.DNS != "" {
		env = append(env, DNSVariable+"="+a.DNS)
	}
	if a.IsExample() {
		return append(env, "DHT_CONFIG="+ExampleConfig), remove, nil
	}
	config, err := filepath.Abs(a.ConfigFile)
	if err != nil {
		return nil, remove, fmt.Errorf("find cluster file: %w", err)
	}
	return append(env, "DHT_CONFIG="+config), remove, nil
}

// runProcess runs one process. Its end is no failure when ctx asked for it.
func (a *App) runProcess(ctx context.Context, p process, env []string, out io.WriteCloser) error {
	defer out.Close()
	cmd := Command(ctx, p.command)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(slices.Clip(env), p.env...), out, out
	cmd.WaitDelay = killAfter
	err := cmd.Run()
	KillGroup(cmd)
	if ctx.Err() != nil {
		return nil
	}
	if err == nil {
		fmt.Fprintln(out, "ended")
		return nil
	}
	fmt.Fprintf(out, "%s; start it again with: %s\n", a.Err.Bad(err.Error()), a.CommandLine(p.command))
	return fmt.Errorf("%s: %w", p.name, err)
}

// CommandLine is how the person at the terminal would write a dht command.
func (a *App) CommandLine(command string) string {
	rest, ours := strings.CutPrefix(command, "dht ")
	if !ours {
		return command
	}
	if a.ConfigFile != os.Getenv("DHT_CONFIG") && a.ConfigGiven() {
		rest = "-c " + a.ConfigFile + " " + rest
	}
	if self, _ := os.Executable(); strings.Contains(self, "go-build") {
		return "go run . " + rest
	}
	return "dht " + rest
}
