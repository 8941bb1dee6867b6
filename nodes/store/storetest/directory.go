package storetest

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Contents returns the names and contents of all files under dir.
func Contents(t *testing.T, dir string) string {
	t.Helper()
	var all strings.Builder
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		b, err := os.ReadFile(filepath.Join(dir, name))
		fmt.Fprintf(&all, "%s: %q\n", name, b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}

// CopyRunning copies the directory of an open journal as a kill would leave it. A merge or a write of metadata may
// replace files meanwhile, so it copies until two copies in a row are equal.
func CopyRunning(t *testing.T, to, from string) {
	t.Helper()
	var err error
	for previous, deadline := "", time.Now().Add(time.Minute); time.Now().Before(deadline); {
		if err := os.RemoveAll(to); err != nil {
			t.Fatal(err)
		}
		if err = os.CopyFS(to, os.DirFS(from)); err != nil {
			continue
		}

		copied := Contents(t, to)
		if copied == previous {
			return
		}
		previous = copied
	}
	t.Fatalf("%s keeps changing: %v", from, err)
}
