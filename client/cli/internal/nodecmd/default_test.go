//go:build unix

package nodecmd

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/adrg/xdg"

	"dht/configs"
	"dht/configs/setup"
)

func TestRestoreDefault(t *testing.T) {
	if configs.Find(configs.MachineFile()) != "" {
		t.Skip("this machine has a system-wide cluster file")
	}
	for _, tc := range []struct {
		name    string
		prepare func(c *configs.Config, link string) error
		linked  bool
	}{
		{"no default", func(*configs.Config, string) error { return nil }, true},
		{"another default", func(_ *configs.Config, link string) error { return os.WriteFile(link, nil, 0o600) }, false},
		{"dangling link", func(_ *configs.Config, link string) error { return os.Symlink("unmounted", link) }, false},
		{"interrupted join", func(_ *configs.Config, link string) error {
			return os.Mkdir(filepath.Join(filepath.Dir(link), "tls"), 0o700)
		}, false},
		{"no CA key", func(c *configs.Config, _ string) error {
			return os.Remove(filepath.Join(c.TLSFolder(), "ca.key"))
		}, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Cleanup(xdg.Reload)
			t.Setenv("XDG_CONFIG_HOME", t.TempDir())
			xdg.Reload()
			c, err := setup.Create(t.TempDir(), setup.ClusterFile("home", 1, []setup.Host{{Node: "a", Address: "127.0.0.1"}}))
			if err != nil {
				t.Fatal(err)
			}
			link := configs.UserFile()
			if err := os.Mkdir(filepath.Dir(link), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := tc.prepare(c, link); err != nil {
				t.Fatal(err)
			}
			restoreDefault(c, slog.New(slog.DiscardHandler))
			if linked := configs.Find(link) == configs.Find(c.File); linked != tc.linked {
				t.Errorf("linked = %v, want %v", linked, tc.linked)
			}
		})
	}
}
