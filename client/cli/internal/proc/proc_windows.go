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

// Command is a command as the system's shell runs it. When ctx ends it has a while to end by itself: Windows has no
// SIGTERM, but all programs at a console hear Ctrl+C, and that it is closed.
func Command(ctx context.Context, command string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "cmd", "/c", command)
	if words := strings.Fields(command); words[0] == "dht" && simpleCommand.MatchString(command) { // no shell stays between
		if self, err := os.Executable(); err == nil {
			cmd = exec.CommandContext(ctx, self, words[1:]...)
		}
	}
	cmd.Cancel = func() error { return nil }
	return cmd
}

// KillGroup leaves what a command has left running to KillChildrenOnExit.
func KillGroup(*exec.Cmd) {}

// KillChildrenOnExit lets the system end all that this process starts when it ends, however it does: a node that stays
// behind would hold its folder.
func KillChildrenOnExit() error {
	job, err := windows.CreateJobObject(nil, nil) // never closed: it ends with this process
	if err != nil {
		return fmt.Errorf("make a job: %w", err)
	}
	limits := windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION{BasicLimitInformation: windows.JOBOBJECT_BASIC_LIMIT_INFORMATION{
		LimitFlags: windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE}}
	_, err = windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(&limits)), uint32(unsafe.Sizeof(limits)))
	if err == nil {
		err = windows.AssignProcessToJobObject(job, windows.CurrentProcess())
	}
	if err != nil {
		return fmt.Errorf("keep processes together: %w", err)
	}
	return nil
}

// InstallAsDHT puts a copy of this program into a folder as dht.exe: a link takes rights that only an administrator has.
func InstallAsDHT(self, folder string) error {
	program, err := os.ReadFile(self)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(folder, "dht.exe"), program, 0o700)
}
