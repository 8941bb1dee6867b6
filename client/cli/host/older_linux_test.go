package host

import (
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"dht/configs"
)

// A data directory that must not or cannot be renamed stays where it is, and only its data moves.
func TestSetAside_InPlace(t *testing.T) {
	for name, prepare := range map[string]func(t *testing.T, dir string) error{
		"mount point": func(t *testing.T, dir string) error {
			if err := syscall.Mount("none", dir, "tmpfs", 0, "size=16m"); err != nil {
				t.Skipf("a disk cannot be mounted here: %v", err)
			}
			t.Cleanup(func() { _ = syscall.Unmount(dir, 0) })
			return nil
		},
		"symbolic link": func(t *testing.T, dir string) error {
			if err := os.Remove(dir); err != nil {
				return err
			}
			return os.Symlink(t.TempDir(), dir)
		},
		"joined": func(_ *testing.T, dir string) error {
			return os.WriteFile(filepath.Join(dir, configs.Kept), nil, 0o600)
		},
	} {
		t.Run(name, func(t *testing.T) {
			defer http.DefaultClient.CloseIdleConnections()
			dir := t.TempDir()
			if err := prepare(t, dir); err != nil {
				t.Fatal(err)
			}
			node := openOne(t, dir)
			httpCaller(t, node)("PUT", "v1/keys/k", "v")
			node.Close()
			kept, err := SetAside(node.config, node.self)
			if err != nil || filepath.Dir(kept) != dir {
				t.Fatalf("the data of %s is kept as %q: %v", dir, kept, err)
			}
			for data, want := range map[string]int{dir: http.StatusNotFound, kept: http.StatusOK} {
				node := openOne(t, data)
				if status, text := httpCaller(t, node)("GET", "v1/keys/k", ""); status != want {
					t.Errorf("a node on %s answers %d %s, want %d", data, status, text, want)
				}
				node.Close()
			}
		})
	}
}
