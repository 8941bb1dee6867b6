//go:build unix

package proc

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Command is like [Shell], but runs a command without shell syntax by exec, so that it replaces the shell process. Such
// a command must be a program, not a builtin of the shell.
func Command(ctx context.Context, command string) *exec.Cmd {
	if simpleCommand.MatchString(command) && !strings.HasPrefix(command, "exec ") {
		command = "exec " + command
	}
	return Shell(ctx, command)
}

// Shell returns a command that the system shell runs in its own process group, so that Ctrl-C reaches only the
// parent. When ctx is done the group gets SIGTERM. Use [KillGroup] for whatever survives that.
func Shell(ctx context.Context, command string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.SysProcAttr = newProcessGroup()
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	return cmd
}

// RunTethered runs a command of [Shell]. If this process dies meanwhile, the command's whole group gets SIGTERM, and
// a second later SIGKILL. The system would at most end the shell, and not the programs that it has started.
func RunTethered(cmd *exec.Cmd) error {
	// The guard reads the group's ID, and then a line that releases it. Without that line, its input has been closed by
	// this process's death.
	const script = `read group && ! read released && kill -TERM -$group && sleep 1 && kill -KILL -$group`
	guard := exec.Command("sh", "-c", script)
	Detach(guard)
	tether, err := guard.StdinPipe()
	if err == nil {
		err = guard.Start()
	}
	if err != nil {
		return err
	}
	defer func() {
		_ = tether.Close()
		_ = guard.Wait() // its status says nothing about the command
	}()

	if err := cmd.Start(); err != nil {
		return err
	}
	fmt.Fprintln(tether, cmd.Process.Pid)
	defer fmt.Fprintln(tether)
	return cmd.Wait()
}

// KillChildrenOnExit does nothing on Unix. Where the system can end a child with its parent, newProcessGroup arranges
// that for each child.
func KillChildrenOnExit() error { return nil }

// InstallAsDHT makes the executable self available as dht in a directory.
func InstallAsDHT(self, dir string) error { return os.Symlink(self, filepath.Join(dir, "dht")) }

// KillGroup kills the processes that a finished command left running.
func KillGroup(cmd *exec.Cmd) {
	if cmd.Process != nil {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	}
}

// WasTyped reports whether a person has typed this process's command at the terminal on stdin. An interactive shell
// makes each command the leader of the foreground process group. A script's commands stay in the script's group, and a
// program that opens a terminal for a command makes that the leader of a session.
func WasTyped() bool {
	if os.Getenv("SUDO_USER") != "" { // sudo gives its command a group of its own, also in a script
		return false
	}

	self := os.Getpid()
	foreground, err := unix.IoctlGetInt(int(os.Stdin.Fd()), unix.TIOCGPGRP)
	if err != nil || foreground != self {
		return false
	}
	session, err := unix.Getsid(0)
	return err == nil && session != self
}
