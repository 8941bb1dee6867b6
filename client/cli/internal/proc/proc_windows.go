package proc

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"unsafe"

	"golang.org/x/sys/windows"
)

// Command is like [Shell], but runs a dht command without shell syntax directly.
func Command(ctx context.Context, command string) *exec.Cmd {
	if words := strings.Fields(command); words[0] == "dht" && simpleCommand.MatchString(command) {
		if self, err := os.Executable(); err == nil {
			cmd := exec.CommandContext(ctx, self, words[1:]...)
			// As in Shell, let the process exit by itself when ctx is done.
			cmd.Cancel = func() error { return nil }
			return cmd
		}
	}
	return Shell(ctx, command)
}

// Shell returns a command that the system shell runs. When ctx is done, the command is not signaled, but gets its
// WaitDelay to exit by itself. Windows has no SIGTERM, but it notifies every program on a console of Ctrl+C and of the
// console closing.
func Shell(ctx context.Context, command string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "cmd")
	// cmd does not understand the backslashes with which package exec would escape quotes.
	cmd.SysProcAttr = &windows.SysProcAttr{CmdLine: `cmd /s /c "` + command + `"`}
	cmd.Cancel = func() error { return nil }
	return cmd
}

// RunTethered only runs cmd on Windows: see [KillChildrenOnExit].
func RunTethered(cmd *exec.Cmd) error { return cmd.Run() }

// KillGroup does nothing on Windows: see [KillChildrenOnExit].
func KillGroup(*exec.Cmd) {}

// KillChildrenOnExit makes the system kill all descendants when this process exits for any reason. An orphaned node
// would keep its data directory locked.
func KillChildrenOnExit() error {
	job, err := windows.CreateJobObject(nil, nil) // closed by the system when this process exits
	if err != nil {
		return fmt.Errorf("create a job object: %w", err)
	}
	limits := windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION{BasicLimitInformation: windows.JOBOBJECT_BASIC_LIMIT_INFORMATION{
		LimitFlags: windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE}}
	_, err = windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(&limits)), uint32(unsafe.Sizeof(limits)))
	if err == nil {
		err = windows.AssignProcessToJobObject(job, windows.CurrentProcess())
	}
	if err != nil {
		return fmt.Errorf("assign the process to a job object: %w", err)
	}
	return nil
}

// InstallAsDHT copies the executable self into a directory as dht.exe. A symbolic link would need administrator rights.
func InstallAsDHT(self, dir string) error {
	program, err := os.ReadFile(self)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "dht.exe"), program, 0o700)
}

// WasTyped returns false, because a console does not show whether a person or a script has started this process.
func WasTyped() bool { return false }
