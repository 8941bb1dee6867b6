//go:build !windows

package store

import (
	"errors"
	"os"
	"syscall"
)

const noFollow = syscall.O_NOFOLLOW

// openShared opens a file that may be renamed, replaced and removed while it is open.
func openShared(name string, flag int) (*os.File, error) {
	return os.OpenFile(name, flag|noFollow, fileMode)
}

func rename(from, to string) error { return os.Rename(from, to) }

// finishRenames does nothing. Only on Windows can a crash interrupt a rename.
func finishRenames(string) error { return nil }

// writeProtected reports whether err means a read-only file system, as after a remount on a disk fault.
func writeProtected(err error) bool { return errors.Is(err, syscall.EROFS) }

// classifyOS classifies the errors that [classify] does not know. Only Windows has any that are not fatal.
func classifyOS(error) errClass { return classFatal }
