// Package safefile writes files atomically, and in such a way that their users keep access to them.
//
// A replaced file keeps its owner, group and permissions. What root creates belongs to the owner of the parent
// directory, so that a command run with sudo does not lock out a service. Both are done on a best-effort basis, because
// some file systems have neither owners nor permissions.
package safefile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// Write replaces the file at path with data. A crash leaves the old file or the new one. perm applies to a new file.
func Write(path string, data []byte, perm fs.FileMode) error {
	defer lockDir(filepath.Dir(path))() // a node and a command may write the same file

	temp := path + ".new"
	if info, err := os.Lstat(temp); err == nil && !info.IsDir() {
		_ = os.Remove(temp) // left by a crash, perhaps with another owner
	}

	f, err := os.OpenFile(temp, os.O_CREATE|os.O_EXCL|os.O_WRONLY, perm)
	if err != nil {
		return err
	}
	Adopt(temp)
	return replace(path, f, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// WritePrivate is like [Write], but takes the contents from write, which may run for a long time. A new file is
// readable only by the caller. Even if the caller is root, the file is not given to the owner of its directory.
func WritePrivate(path string, write func(io.Writer) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*.tmp")
	if err != nil {
		return &fs.PathError{Op: "write", Path: filepath.Dir(path), Err: errors.Unwrap(err)} // hide the temporary name
	}
	return replace(path, f, write)
}

// replace fills and closes the temporary file f, and renames it to path.
func replace(path string, f *os.File, write func(io.Writer) error) error {
	inherit(f, path)
	err := write(f)
	if err == nil {
		// Without this, a power cut can leave the new name with an empty file.
		err = f.Sync()
	}
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}

	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name())
		return err
	}

	return syncDir(filepath.Dir(path))
}

// inherit gives f the owner, group and permissions of the file at path, if there is one.
func inherit(f *os.File, path string) {
	old, err := os.Stat(path)
	if err != nil {
		return
	}
	if uid, gid := Owner(old); f.Chown(uid, gid) != nil {
		_ = f.Chown(-1, gid) // only root can change the owner
	}
	_ = f.Chmod(old.Mode().Perm())
}

// Adopt gives a file that root has just created to the owner of its directory. For other users it does nothing.
func Adopt(path string) {
	if os.Geteuid() != 0 {
		return
	}
	if dir, err := os.Stat(filepath.Dir(path)); err == nil {
		if uid, gid := Owner(dir); uid != 0 {
			_ = os.Lchown(path, uid, gid)
		}
	}
}

// Symlink creates a symbolic link at path that survives a power cut.
func Symlink(target, path string) error {
	if err := os.Symlink(target, path); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

// Sync makes the contents of a file, or the entries of a directory, survive a power cut. It is for changes that another
// program has made, and for deletions. It does nothing on systems other than Unix.
func Sync(path string) error { return syncDir(path) }

// MkdirAll creates a private directory and its missing parents, and calls [Adopt] for each.
func MkdirAll(dir string) error {
	dir = filepath.Clean(dir)
	parent := filepath.Dir(dir)
	if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) || parent == dir {
		return os.MkdirAll(dir, 0o700)
	}

	if err := MkdirAll(parent); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	Adopt(dir)

	// Without this sync, a power cut can remove the directory with all that was synced in it. The error is ignored,
	// because the caller may lack the permission to read the parent.
	_ = syncDir(parent)
	return nil
}
