//go:build unix

package cli_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
)

// restarted is a dht run --restart. Its program appends to the file log, and its messages go to the file stderr.
type restarted struct {
	*workspace
	cmd *exec.Cmd
}

// logsA logs the variable A when it starts, and the end of a child that needs a moment to exit.
const logsA = `(trap 'sleep 0.2; echo end >> log; exit' TERM; echo "start $A" >> log
	while :; do sleep 0.05; done) & wait`

// runRestarting returns once the program has logged its start with A=1.
func (w *workspace) runRestarting(script string, flags ...string) restarted {
	w.t.Helper()
	w.dht("put", "app/A", "1")
	args := append([]string{"run", "--restart", "--prefix", "app/"}, flags...)
	r := restarted{w, w.command(append(args, "--", "sh", "-c", script)...)}
	stderr, err := os.Create(filepath.Join(w.dir, "stderr"))
	if err != nil {
		w.t.Fatal(err)
	}
	defer stderr.Close()

	r.cmd.Stderr = stderr
	if err := r.cmd.Start(); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = r.cmd.Process.Kill(); _ = r.cmd.Wait() })
	r.await("log", "start 1\n")
	return r
}

// await waits until a file has the text.
func (w *workspace) await(file, text string) {
	w.t.Helper()
	if !eventually(func() bool { return strings.Contains(w.file(file), text) }) {
		w.t.Fatalf("%s has %q, want %q; stderr has %q", file, w.file(file), text, w.file("stderr"))
	}
}

func (r restarted) wantExit(status int, log string) {
	r.t.Helper()
	_ = r.cmd.Wait()
	if got := r.cmd.ProcessState.ExitCode(); got != status || r.file("log") != log {
		r.t.Errorf("exit status %d with the log %q, want %d and %q: %s", got, r.file("log"), status, log, r.file("stderr"))
	}
}

// The program is restarted only for usable variables that differ, and only once its descendants are gone.
func TestRun_Restarts(t *testing.T) {
	c := newLockCluster(t)
	r := c.runRestarting(logsA)

	c.dht("put", "app/LD_PRELOAD", "evil.so")
	c.await("stderr", "keeps running with its variables: key \"app/LD_PRELOAD\"")
	c.dht("delete", "app/LD_PRELOAD", "app/A")
	c.await("stderr", "no key begins with")
	c.dht("put", "app/A", "2")
	c.await("log", "start 2\n")

	_ = r.cmd.Process.Signal(syscall.SIGTERM)
	r.wantExit(128+int(syscall.SIGTERM), "start 1\nend\nstart 2\nend\n")
}

func TestRun_RestartOutlastsAnOutage(t *testing.T) {
	c := newLockCluster(t)
	r := c.runRestarting(strings.Replace(logsA, "(", "(trap 'echo resized > signal' WINCH; ", 1))

	c.stop("android")
	c.await("stderr", "keeps running with its variables")
	node := c.command("node", "android")
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Process.Kill(); _ = node.Wait() })
	c.ready()
	c.dht("put", "app/A", "2")
	c.await("log", "start 2\n")

	// The guard learns of an instance only after its start. A signal is passed on after that.
	_ = r.cmd.Process.Signal(syscall.SIGWINCH)
	c.await("signal", "resized")

	// The guard stops the descendants too.
	_ = r.cmd.Process.Kill()
	c.await("log", "start 1\nend\nstart 2\nend\n")
}

func TestRun_RestartEndsWithTheProgram(t *testing.T) {
	c := newLockCluster(t)
	r := c.runRestarting(`trap 'echo reload >> log' HUP; echo "start $A" >> log
		while [ $A = 1 ]; do sleep 0.05; done; exit 42`)

	_ = r.cmd.Process.Signal(syscall.SIGHUP)
	c.await("log", "reload\n")
	c.dht("put", "app/A", "2")
	r.wantExit(42, "start 1\nreload\nstart 2\n")
	c.await("stderr", "exited with status 42 since its variables changed")
}

// A program that ignores SIGTERM is killed. A signal to exit that arrives meanwhile prevents the next start.
func TestRun_NoRestartAfterASignal(t *testing.T) {
	c := newLockCluster(t)
	r := c.runRestarting(`trap 'echo term >> log' TERM; echo "start $A" >> log; while :; do sleep 0.05; done`)

	c.dht("put", "app/A", "2")
	c.await("log", "term\n")
	_ = r.cmd.Process.Signal(syscall.SIGTERM)
	r.wantExit(130, "start 1\nterm\n")
}

// TestManual_ShareConfiguration runs the guide as pasted, with its long-running commands in the background.
func TestManual_ShareConfiguration(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	page := repository(t, "docs/guides/quick-start.md")
	r := newReader(t)
	r.start(transcript{"dht up", "Ready."})
	w := &workspace{t: t, dir: r.dir}
	leaveRunning := func(line string) {
		cmd := r.command("exec >> output 2>> stderr; " + strings.Replace(line, "dht ", "exec dht ", 1))
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Signal(syscall.SIGTERM); _ = cmd.Wait() })
	}
	console, background := blocks(t, page, "console"), blocks(t, page, "sh")
	paste := func(block string) {
		for _, c := range commandsOf(block) {
			r.run(c.line, c.output)
		}
	}

	paste(console[0])
	leaveRunning(background[0])
	w.await("output", "port 8080\n")
	paste(console[1])
	w.await("output", "port 8080\nport 9090\n")
	paste(console[2])
	leaveRunning(background[1])
	w.await("blog.conf", "theme = dark\n")

	r.useCronEnvironment()
	r.run(`mkdir boot && printf '#!/bin/sh\necho "booted $PORT"\n' > boot/blog && chmod +x boot/blog`, "")
	leaveRunning("cd boot; " + strings.TrimPrefix(blocks(t, page, "crontab")[0], "@reboot "))
	_, service, _ := strings.Cut(blocks(t, page, "ini")[0], "ExecStart=%h/go/bin/")
	service, _, _ = strings.Cut(service, "\n")
	leaveRunning("cd boot; PATH=$PATH:$HOME/go/bin; " + service)
	w.await("boot/blog.conf", "theme = dark\n")
	w.await("output", "booted 9090\n")
}

// Resizing a terminal sends many signals. They must not displace a signal to exit that arrives during a restart.
func TestRun_NoRestartAfterManySignals(t *testing.T) {
	c := newLockCluster(t)
	r := c.runRestarting(`trap 'echo term >> log' TERM; echo "start $A" >> log; [ $A = 1 ] || exit 42
		until [ -e release ]; do sleep 0.05; done`)

	c.dht("put", "app/A", "2")
	c.await("log", "term\n")
	for range 30 {
		_ = r.cmd.Process.Signal(syscall.SIGWINCH)
		time.Sleep(5 * time.Millisecond) // pending signals are merged
	}
	_ = r.cmd.Process.Signal(syscall.SIGTERM)
	c.dht("get", "app/A") // gives the signal time to arrive
	if err := os.WriteFile(filepath.Join(c.dir, "release"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	r.wantExit(130, "start 1\nterm\n")
}
