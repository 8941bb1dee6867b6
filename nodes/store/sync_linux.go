package store

import (
	"errors"
	"os"
	"syscall"
)

// syncData syncs the data and size, but not metadata such as the modification time. It is also used on Android.
func syncData(f *os.File) error {
	for {
		err := syscall.Fdatasync(int(f.Fd()))
		if !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}

// Sync syncs the directory.
func (d osDir) Sync() error { return d.File.Sync() }
