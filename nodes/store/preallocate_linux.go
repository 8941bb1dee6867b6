package store

import (
	"errors"
	"syscall"
)

// preallocate allocates blocks without writing them. It is [errors.ErrUnsupported] where that is not possible.
func preallocate(file File, off, n int64) error {
	f, ok := file.(osFile)
	if !ok {
		return errors.ErrUnsupported
	}
	for {
		if err := syscall.Fallocate(int(f.Fd()), 0, off, n); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}
