package store

import (
	"errors"
	"os"
	"path/filepath"

	"dht/nodes/store/segment"
)

// Move moves the closed journal in dir to the new directory to, which must be on the same file system. Other files stay.
// If it is interrupted, [Open] refuses what is left in dir.
func Move(dir, to string) (err error) {
	f, err := lockFolder(osFS{}, dir, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.release()) }()
	segments, err := f.segments()
	if err != nil {
		return err
	}
	if err := f.fs.Remove(f.path(reserveName)); err != nil && !errors.Is(err, os.ErrNotExist) { // the disk may be full
		return err
	}
	if err := os.Mkdir(to, 0o700); err != nil {
		return err
	}
	names := []string{ownerName} // first, so that a part of the segments cannot pass for the journal
	for _, n := range segments {
		names = append(names, segment.Name(n))
	}
	for _, name := range names {
		if err := errors.Join(f.fs.Rename(f.path(name), filepath.Join(to, name)), f.syncOther(to), f.sync()); err != nil {
			return err
		}
	}
	return nil
}
