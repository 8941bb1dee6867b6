package store

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/windows"
)

// noFollow is the open flag that refuses a symbolic link. It is not needed on Windows, where only administrators can
// create links.
const noFollow = 0

// openShared opens a file so that it may be renamed, replaced and removed while it is open. Windows allows that for a
// file opened through an [os.Root], but not for one opened with [os.OpenFile].
func openShared(name string, flag int) (*os.File, error) {
	root, err := os.OpenRoot(filepath.Dir(name))
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return root.OpenFile(filepath.Base(name), flag, fileMode)
}

// rename renames a file and flushes it to make that durable. It retries while another program, such as a virus
// scanner, holds the file.
func rename(from, to string) error {
	root, err := os.OpenRoot(filepath.Dir(to))
	if err != nil {
		return err
	}
	defer root.Close()

	for wait := time.Millisecond; ; wait *= 2 {
		err = replace(root, filepath.Base(from), filepath.Base(to))
		if !keptBusy(err) || wait > maxWait {
			break
		}
		time.Sleep(wait)
	}
	if err != nil {
		return err
	}

	f, err := root.OpenFile(filepath.Base(to), os.O_RDWR, fileMode)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// maxWait limits the exponential backoff of rename.
const maxWait = 500 * time.Millisecond

// keptBusy reports whether err may be caused by a handle that is open on the file.
func keptBusy(err error) bool {
	return errors.Is(err, windows.ERROR_SHARING_VIOLATION) || errors.Is(err, windows.ERROR_ACCESS_DENIED)
}

// asideTail ends the name of a file that was open when another one took its place.
const asideTail = ".old"

// replace renames the file from over the file to, which may be open. NTFS does that atomically. On other file systems,
// the target must be moved aside first. [finishRenames] recovers from a crash between the two steps.
func replace(root *os.Root, from, to string) error {
	err := root.Rename(from, to)
	if !keptBusy(err) {
		return err
	}
	if aside := root.Rename(to, to+asideTail); aside != nil {
		return err
	}
	if err := root.Rename(from, to); err != nil {
		return errors.Join(err, root.Rename(to+asideTail, to))
	}
	return os.Remove(filepath.Join(root.Name(), to+asideTail)) // takes effect on the last close
}

// finishRenames recovers from a crash in replace: it restores each old file, or removes it if its successor exists.
func finishRenames(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		name, ok := strings.CutSuffix(filepath.Join(dir, e.Name()), asideTail)
		if !ok {
			continue
		}
		if _, missing := os.Lstat(name); errors.Is(missing, os.ErrNotExist) {
			err = errors.Join(err, os.Rename(name+asideTail, name))
		} else {
			err = errors.Join(err, os.Remove(name+asideTail))
		}
	}
	return err
}

// writeProtected reports whether the whole disk cannot be written to.
func writeProtected(err error) bool {
	return errors.Is(err, windows.ERROR_WRITE_PROTECT) || errors.Is(err, syscall.EROFS)
}

// classifyOS classifies Windows-specific errors.
func classifyOS(err error) errClass {
	switch {
	case errors.Is(err, windows.ERROR_DISK_FULL), errors.Is(err, windows.ERROR_HANDLE_DISK_FULL),
		errors.Is(err, windows.ERROR_DISK_QUOTA_EXCEEDED), errors.Is(err, windows.ERROR_FILE_TOO_LARGE):
		return classFull
	case errors.Is(err, windows.ERROR_TOO_MANY_OPEN_FILES), errors.Is(err, windows.ERROR_NO_SYSTEM_RESOURCES):
		return classRetry
	}
	return classFatal
}
