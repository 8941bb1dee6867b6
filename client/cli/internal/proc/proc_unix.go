//go:build unix

package proc

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// Command is a command as the system's shell runs it, in a process group of its
// own: an interrupt at the terminal reaches dht up alone, which then ends the
// group with SIGTERM, and with SIGKILL when that does not help.
func Command(ctx context.Context, command string) *exec.Cmd {
	if simpleCommand.MatchString(command) {
		command = "exec " + command // no shell stays between
	}
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.SysProcAttr = newProcessGroup()
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	return cmd
}

// KillChildrenOnExit does nothing: see groupOfItsOwn.
func KillChildrenOnExit() error { return nil }

// InstallAsDHT makes this program known in a folder as dht.
func InstallAsDHT(self, folder string) error { return os.Symlink(self, filepath.Join(folder, "dht")) }

// KillGroup kills what a command that has ended left running.
func KillGroup(cmd *exec.Cmd) {
	if cmd.Process != nil {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	}
}
