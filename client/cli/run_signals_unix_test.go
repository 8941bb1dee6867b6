//go:build unix

package cli_test

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/creack/pty"
)

// reloads is a server that logs each signal. Its worker would log one too, and answers for itself when asked.
const reloads = `for s in HUP USR1 USR2; do trap "echo $s >> log" $s; done
	(for s in HUP USR1 USR2; do trap "echo worker $s >> log; exit" $s; done
		echo "start 1" >> log; until [ -e ask ]; do sleep 0.05; done; echo spared >> log) &
	until [ -e end ]; do sleep 0.05; done; wait`

// wrappers are the commands that supervise a program.
func wrappers() map[string][]string {
	return map[string][]string{
		"run":  {"run", "--restart", "--prefix", "app/", "--", "sh", "-c", reloads},
		"lock": {"lock", "k", "--", "sh", "-c", reloads},
	}
}

// A signal to reload reaches only the server, even if the wrapper has a terminal.
func TestWrapper_ReloadSparesTheWorkers(t *testing.T) {
	for name, args := range wrappers() {
		t.Run(name, func(t *testing.T) {
			c := newLockCluster(t)
			c.dht("put", "app/A", "1")
			s := c.startInTerminal("TERM=dumb", args...)
			t.Cleanup(func() { _ = s.cmd.Process.Kill(); _ = s.cmd.Wait(); _ = s.tty.Close() })
			c.await("log", "start 1\n")

			signals := map[string]os.Signal{"HUP": syscall.SIGHUP, "USR1": syscall.SIGUSR1, "USR2": syscall.SIGUSR2}
			for name, sig := range signals {
				_ = s.cmd.Process.Signal(sig)
				c.await("log", "\n"+name+"\n")
			}
			c.touch("ask")
			c.await("log", "spared\n")
		})
	}
}

// When the terminal closes, SIGHUP is no reload, and reaches the workers too.
func TestWrapper_ClosedTerminalReachesTheWorkers(t *testing.T) {
	for name, args := range wrappers() {
		t.Run(name, func(t *testing.T) {
			c := newLockCluster(t)
			c.dht("put", "app/A", "1")
			cmd := c.command(args...)
			tty, err := pty.Start(cmd)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
			c.await("log", "start 1\n")

			_ = tty.Close()
			c.await("log", "worker HUP\n")
		})
	}
}

// A program that has the terminal gets Ctrl-C alone, and may exit with 1. That is no failed trial.
func TestRun_CtrlCEndsARestartedProgram(t *testing.T) {
	c := newLockCluster(t)
	c.dht("put", "app/A", "1")
	s := c.startInTerminal("TERM=dumb", "run", "--restart", "--prefix", "app/", "--", "sh", "-c",
		`trap 'exit 1' INT; echo "start $A"; [ $A = 1 ] || read line; echo "serving $A"; while :; do sleep 0.05; done`)
	t.Cleanup(func() { _ = s.cmd.Process.Kill(); _ = s.tty.Close() })
	s.expect("serving 1")

	c.dht("put", "app/A", "2")
	s.expect("start 2")
	s.typeKeys("\n")
	s.expect("serving 2")
	s.typeKeys("\x03")
	s.expect("is not started again", "has used the terminal")
	_ = s.cmd.Wait()
	if s.cmd.ProcessState.ExitCode() != 1 {
		t.Errorf("got %v, want the exit status 1", s.cmd.ProcessState)
	}
}

// Only the sender of a SIGTERM limits the wait for the program, so dht run says why it has not exited.
func TestRun_NamesAProgramThatIgnoresItsStop(t *testing.T) {
	c := newLockCluster(t)
	r := c.runRestarting(`trap '' TERM; echo "start $A" >> log; until [ -e release ]; do sleep 0.05; done`)

	_ = r.cmd.Process.Signal(syscall.SIGTERM)
	c.await("stderr", "still waiting for sh to exit, 10s after its SIGTERM")
	c.touch("release")
	r.wantExit(0, "start 1\n")

	if n := strings.Count(c.file("stderr"), "still waiting"); n != 1 {
		t.Errorf("the warning was printed %d times, want once", n)
	}
}

// After SIGTERM to dht run, no process gets one while its parent runs, even if that is a shell. It may be the work of a
// task that the program is finishing, or of the shutdown itself.
func TestRun_StopSparesTheWorkOfAShutdown(t *testing.T) {
	c := newLockCluster(t)
	c.dht("put", "app/WORK", `trap 'echo $0 terminated >> log; exit' TERM; : > $0
		until [ -e release ]; do sleep 0.05; done; echo finished >> log`)
	r := c.runRestarting(`trap 'sh -c "$WORK" backup' TERM; sh -c "$WORK" task &
		until [ -e task ]; do sleep 0.05; done; echo "start $A" >> log; wait; wait`)

	_ = r.cmd.Process.Signal(syscall.SIGTERM)
	c.await("stderr", "still waiting for sh to exit")
	c.touch("release")
	r.wantExit(0, "start 1\nfinished\nfinished\n")
}
