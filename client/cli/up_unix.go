//go:build unix

package cli

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// systemShell is a command as the system's shell runs it, in a process group of its
// own: an interrupt at the terminal reaches dht up alone, which then ends the
// group with SIGTERM, and with SIGKILL when that does not help.
func systemShell(ctx context.Context, command string) *exec.Cmd {
	if simple.MatchString(command) {
		command = "exec " + command // no shell stays between
	}
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.SysProcAttr = groupOfItsOwn()
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	return cmd
}

// keepTogether does nothing: see groupOfItsOwn.
func keepTogether() error { return nil }

// callDHT makes this program known in a folder as dht.
func callDHT(self, folder string) error { return os.Symlink(self, filepath.Join(folder, "dht")) }

// endGroup kills what a command that has ended left running.
func endGroup(cmd *exec.Cmd) {
	if cmd.Process != nil {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	}
}
