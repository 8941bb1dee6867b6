package keycmd

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"dht/events"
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

func TestReplaceFile_KeepsTheBackupUnlessTheDumpSucceeds(t *testing.T) {
	for _, name := range []string{"backup", "backup.gz"} {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, []byte("old"), 0o600); err != nil {
			t.Fatal(err)
		}

		err := replaceFile(path, func(w io.Writer) error {
			_, _ = io.WriteString(w, "a part")
			return events.ErrOwnerOffline
		})
		if text, _ := os.ReadFile(path); !errors.Is(err, events.ErrOwnerOffline) || string(text) != "old" {
			t.Errorf("%s: got %v, and the file has %q", name, err, text)
		}
	}
}
