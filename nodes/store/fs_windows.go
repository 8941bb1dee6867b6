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

// noFollow is nothing: to make a link takes rights that only an administrator has.
const noFollow = 0

// openShared opens a file that may be renamed, replaced and removed while it is open. With [os.OpenFile]
// it may not, with an [os.Root] it may.
func openShared(name string, flag int) (*os.File, error) {
	root, err := os.OpenRoot(filepath.Dir(name))
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return root.OpenFile(filepath.Base(name), flag, fileMode)
}

// rename waits for programs that look into every new file, such as scanners for viruses, and keep its
// name for a moment. It is durable once to was flushed.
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

// maxWait is the longest of the pauses, of which each is as long as all before it.
const maxWait = 500 * time.Millisecond

func keptBusy(err error) bool {
	return errors.Is(err, windows.ERROR_SHARING_VIOLATION) || errors.Is(err, windows.ERROR_ACCESS_DENIED)
}

// asideTail ends the name of a file that was open when another one took its place.
const asideTail = ".old"

// replace gives a file the name of another one, which may be open. NTFS can do that at once; elsewhere the
// other one has to go aside first: see finishRenames.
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
	return os.Remove(filepath.Join(root.Name(), to+asideTail)) // which ends with the last one who has it open
}

// finishRenames puts back what a crash left aside, or removes it where its place was taken.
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

// systemFate is what becomes of the journal after an error that only Windows has.
func systemFate(err error) fate {
	switch {
	case errors.Is(err, windows.ERROR_DISK_FULL), errors.Is(err, windows.ERROR_HANDLE_DISK_FULL),
		errors.Is(err, windows.ERROR_DISK_QUOTA_EXCEEDED), errors.Is(err, windows.ERROR_FILE_TOO_LARGE):
		return fateFull
	case errors.Is(err, windows.ERROR_TOO_MANY_OPEN_FILES), errors.Is(err, windows.ERROR_NO_SYSTEM_RESOURCES):
		return fateWait
	}
	return fateStop
}
