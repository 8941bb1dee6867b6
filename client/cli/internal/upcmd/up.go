// Package upcmd implements dht up, which runs the processes of a Procfile or the nodes of a cluster file.
//
// Each node is a process of its own, so that one can fail while the others keep running. The command combines their
// output, reports when the nodes are ready, and stops all processes when it ends. Without a cluster file it runs "the
// example", a built-in cluster of three nodes. Read runAll in up.go first.
package upcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"dht/client/cli/internal/app"
	"dht/client/cli/internal/proc"
	"dht/configs"
	"dht/events"
)

// Up returns the up command.
func Up(a *app.App) *cobra.Command {
	var procfile string
	var insecure bool
	var copies int
	cmd := &cobra.Command{
		Use:        "up [NAME…]",
		SuggestFor: []string{"run"},
		Short:      "Start the nodes of this machine, one process each",
		Long:       upHelp,
		Example:    upExample,
		ValidArgsFunction: func(cmd *cobra.Command, names []string, prefix string) (
			[]cobra.Completion, cobra.ShellCompDirective) {
			return completeProcess(cmd.Context(), a, procfile, names, prefix)
		},
		RunE: func(cmd *cobra.Command, names []string) error {
			if err := a.RequireBus(cmd); err != nil {
				return err
			}

			list, err := listProcesses(cmd.Context(), a, procfile, names)
			if err != nil {
				return err
			}
			if cmd.Flags().Changed("copies") {
				if err := checkCopies(a, copies); err != nil {
					return err
				}
			}
			if insecure {
				for i := range list {
					list[i].env = append(list[i].env, app.InsecureVariable+"=1")
				}
			}

			if os.Getpid() == 1 { // PID 1 must reap orphans
				return runAsInit()
			}
			a.QueueStderr(reportDroppedLines)
			return runAll(cmd.Context(), a, list, events.Copies(copies))
		},
	}

	cmd.Flags().StringVarP(&procfile, "file", "f", "", "run the Procfile `FILE` instead of ./Procfile")
	cmd.Flags().IntVar(&copies, "copies", 0,
		"run the example cluster with `N` copies of each key: 1 (the default), 2 or 3")
	cmd.Flags().BoolVar(&insecure, "insecure", false, "pass --insecure to each node")
	return cmd
}

func reportDroppedLines(w io.Writer, n int) {
	fmt.Fprintf(w, "dht: dropped %s, because stderr was blocked or closed\n", app.Plural(n, "line"))
}

// listProcesses returns the named processes, or all, from a Procfile if one applies and otherwise from the cluster
// file.
func listProcesses(ctx context.Context, a *app.App, procfile string, names []string) (list []process, err error) {
	if procfile == "" && !a.ConfigGiven() {
		procfile = findProcfile(a)
	}

	if procfile != "" {
		list, err = loadProcfile(a, procfile)
	} else {
		list, err = nodeProcesses(ctx, a, len(names) > 0)
	}
	if err != nil {
		return nil, err
	}
	return selectProcesses(list, names)
}

// findProcfile returns the Procfile of the current directory if it starts a node, and otherwise "". Many applications
// have one for another process manager, and somebody who only wants nodes must not run its migrations.
func findProcfile(a *app.App) string {
	const name = "Procfile"
	text, err := configs.ReadText(name)
	if errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	if err == nil && !startsNode(string(text)) { // loadProcfile reports any other error
		a.Notef("The Procfile here starts no node, and is ignored. To run it, use dht up -f Procfile.")
		return ""
	}
	return name
}

// exampleByDefault matches the beginning of a Procfile command that runs the built-in example cluster, unless
// DHT_CONFIG names another. dht up replaces that beginning by a plain "dht", and selects the cluster itself. It cannot
// leave the choice to a shell, because it must know which cluster to wait for, and must also work on Windows. DHT_LOG
// is meant for other process managers: dht up chooses the log format itself.
var exampleByDefault = regexp.MustCompile(`^exec (env DHT_LOG=text )?dht -c "\$\{DHT_CONFIG:-example\}" `)

// loadProcfile reads a Procfile and the .env file beside it, which may select the cluster file.
func loadProcfile(a *app.App, path string) ([]process, error) {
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
	for i, p := range list {
		if prefix := exampleByDefault.FindString(p.command); prefix != "" {
			list[i].command = "dht " + strings.TrimPrefix(p.command, prefix) // it gets DHT_CONFIG from this process
			if !a.ConfigGiven() && !a.IsExample() {
				a.SetConfig(app.ExampleConfig)
			}
		}
	}

	_, err = a.LoadConfig() // fail once here instead of in every node
	return list, err
}

// nodeProcesses returns one process for each node of the cluster file. Unless the user has chosen nodes by name, it
// omits the nodes of other machines. Those would start here too, because the directory that dht init creates has the
// private keys of all nodes.
func nodeProcesses(ctx context.Context, a *app.App, chosen bool) (list []process, err error) {
	config, err := a.LoadConfig()
	if err != nil {
		return nil, err
	}

	nodes := config.Nodes
	if !chosen && slices.ContainsFunc(nodes, func(n configs.Node) bool { return n.Advertise != "" }) {
		nodes = a.LocalNodes(ctx, config)
		if len(nodes) == 0 {
			return nil, fmt.Errorf("%w: no node of %s has an address of this machine: name one, as in dht up %s",
				events.ErrConfig, config.File, config.Nodes[0].Name)
		}
	}

	for _, n := range nodes {
		list = append(list, process{name: n.Name, command: "dht node " + n.Name})
	}
	return list, nil
}

// killAfter is how long a process has to exit after SIGTERM.
const killAfter = 5 * time.Second

// runAll runs the processes until ctx is done or all have exited. It returns an error if any failed. copies is the
// value of --copies, or 0.
func runAll(ctx context.Context, a *app.App, list []process, copies events.Copies) error {
	forget, err := prepareExample(ctx, a, list, copies)
	if err != nil {
		return err
	}
	defer forget()

	if err := proc.KillChildrenOnExit(); err != nil {
		return err
	}
	env, remove, err := childEnv(a)
	defer remove()
	if err != nil {
		return err
	}

	// running is done as soon as a node exits or any process fails, which ends the wait for the nodes to be ready. The
	// processes themselves run under ctx, so the others continue.
	began := time.Now()
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	logs := &prefixer{out: a.Err, width: maxNameWidth(list)}
	failures := make([]error, len(list))
	var wait, announcing sync.WaitGroup
	for i, p := range list {
		wait.Go(func() {
			failures[i] = runProcess(ctx, a, p, env, logs.writer(i, p.name))
			if failures[i] != nil || p.node() != "" {
				cancel()
			}
		})
	}
	announcing.Go(func() { announceReady(ctx, running, a, list, began) })

	wait.Wait()
	announcing.Wait()

	// One cause of a failure is that the node was running already. If so, add that to the error.
	failure := errors.Join(failures...)
	if failure != nil && ctx.Err() == nil {
		failure = errors.Join(failure, alreadyRunningError(ctx, a, list, began))
	}
	return app.OneLine(failure)
}

// childEnv returns the environment for the processes. It makes this binary the dht on PATH, selects text logs, and
// passes on the cluster file. remove deletes any temporary files, and must be called even after an error.
func childEnv(a *app.App) (env []string, remove func(), err error) {
	path, remove, err := childPath()
	if err != nil {
		return nil, remove, err
	}

	env = append(os.Environ(), a.LogFormatEnv(), "PATH="+path)
	if a.DNS != "" {
		env = append(env, app.DNSVariable+"="+a.DNS)
	}

	if a.IsExample() {
		return append(env, "DHT_CONFIG="+app.ExampleConfig), remove, nil
	}
	config, err := filepath.Abs(a.ConfigFile)
	if err != nil {
		return nil, remove, fmt.Errorf("find cluster file: %w", err)
	}
	return append(env, "DHT_CONFIG="+config), remove, nil
}

// childPath returns a PATH on which dht is this binary, and any other program is the one that the user's shell finds.
// So the binary's own directory must not come first: /usr/bin would hide a virtual environment.
func childPath() (path string, remove func(), err error) {
	const separator = string(os.PathListSeparator)
	path = os.Getenv("PATH")
	remove = func() {}
	self, err := os.Executable()
	if err != nil {
		return "", remove, fmt.Errorf("find this program: %w", err)
	}

	found, err := exec.LookPath("dht")
	isNamedDHT := filepath.Base(self) == "dht" || filepath.Base(self) == "dht.exe"
	switch {
	case err == nil && isSameFile(found, self):
		return path, remove, nil
	case errors.Is(err, exec.ErrNotFound) && isNamedDHT:
		return path + separator + filepath.Dir(self), remove, nil
	}

	// This binary has another name, or another dht would hide it.
	dir, err := os.MkdirTemp("", "dht-up-")
	if err == nil {
		remove = func() { _ = os.RemoveAll(dir) }
		err = proc.InstallAsDHT(self, dir)
	}
	if err != nil {
		return "", remove, fmt.Errorf("put dht on the PATH of the Procfile: %w", err)
	}
	return dir + separator + path, remove, nil
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// runProcess runs one process. An exit after ctx is done is not an error.
func runProcess(ctx context.Context, a *app.App, p process, env []string, out io.WriteCloser) error {
	defer out.Close()
	cmd := proc.Command(ctx, p.command)
	cmd.Env = append(slices.Clip(env), p.env...)
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.WaitDelay = killAfter

	// Watchers such as esbuild's exit when their stdin ends, so keep it open for a person. A script's lines must not
	// wait for input. Run closes the pipe.
	if a.StdinIsTerminal() {
		if _, err := cmd.StdinPipe(); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}

	err := cmd.Run()
	// End any children that the process has left behind.
	proc.KillGroup(cmd)

	if ctx.Err() != nil {
		return nil
	}
	if err == nil {
		fmt.Fprintln(out, "exited")
		return nil
	}

	advice := "start it again with: " + a.LocalCommandLine(p.command)
	if cmd.ProcessState.ExitCode() == app.ExitConfig {
		advice = "the same command would fail again, so follow its message above"
	}
	fmt.Fprintf(out, "%v; %s\n", err, advice) // out would escape a color
	return fmt.Errorf("%s: %w", p.name, err)
}

// completeProcess completes the process names that are not on the command line yet.
func completeProcess(ctx context.Context, a *app.App, procfile string, named []string, prefix string) (
	names []cobra.Completion, _ cobra.ShellCompDirective) {
	list, err := listProcesses(ctx, a, procfile, nil)
	if err != nil {
		return cobra.AppendActiveHelp(nil, err.Error()), cobra.ShellCompDirectiveNoFileComp
	}
	for _, p := range list {
		if !slices.Contains(named, p.name) {
			names = append(names, cobra.CompletionWithDesc(p.name, p.command))
		}
	}
	return app.FilterPrefix(names, prefix), app.KeepOrder
}
