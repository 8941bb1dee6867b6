package keycmd

import (
	"errors"
	"io"
	"syscall"
	"testing"
)

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// A short dump reaches the disk only with the last flush. If that failed unnoticed, an empty file would replace the
// last backup.
func TestWriteBuffered_ReportsAFullDisk(t *testing.T) {
	for _, compress := range []bool{false, true} {
		err := writeBuffered(fullDisk{}, compress, func(w io.Writer) error {
			_, err := io.WriteString(w, `{"key":"door","value":"open"}`)
			return err
		})
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("with compression %t, got %v, want the disk's error", compress, err)
		}
	}
}
