//go:build unix

package index

import (
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// newPage takes a page from the system. Only what is touched of it costs
// memory.
func newPage() ([]byte, error) {
	p, err := syscall.Mmap(-1, 0, pageSize, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return nil, fmt.Errorf("allocate memory: %w", err)
	}
	return p, nil
}

func freePage(p []byte) error {
	if err := syscall.Munmap(p); err != nil {
		return fmt.Errorf("release memory: %w", err)
	}
	return nil
}

// discardFrom returns the memory of p from offset on to the system. That part stays usable, with undefined content.
func discardFrom(p []byte, offset int) {
	step := os.Getpagesize()
	if start := (offset + step - 1) / step * step; start < len(p) {
		_ = unix.Madvise(p[start:], unix.MADV_DONTNEED) // a failure only wastes memory
	}
}
