//go:build unix

package store

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// movingDir is a directory that another program moves just after it has been checked.
type movingDir struct {
	Dir
	move func()
}

func (d movingDir) Named(name string) (size int64, same bool) {
	defer d.move()
	return d.Dir.Named(name)
}

func TestCheckPath_MovedBetweenItsChecks(t *testing.T) {
	path := filepath.Join(t.TempDir(), "data")
	if err := os.Mkdir(path, 0o700); err != nil {
		t.Fatal(err)
	}
	dir, err := lockDir(osFS{}, path, false)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.release()

	dir.opened = movingDir{dir.opened, func() { _ = os.Rename(path, path+".moved") }} // only the first call succeeds
	if err := dir.checkPath(); err == nil || !strings.Contains(err.Error(), "move it back") {
		t.Errorf("got %v, want the advice to move the directory back", err)
	}
}
