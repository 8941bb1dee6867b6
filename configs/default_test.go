package configs_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/adrg/xdg"

	"dht/configs"
	"dht/configs/setup"
)

func TestSetDefault(t *testing.T) {
	t.Cleanup(xdg.Reload)
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	xdg.Reload()
	create := func(dir string) *configs.Config {
		c, err := setup.Create(dir, setup.ClusterFile("home", 1, []setup.Host{{Node: "a", Address: "127.0.0.1"}}))
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	create(filepath.Dir(configs.DefaultLink()))
	second := create(t.TempDir())
	third := create(t.TempDir())

	for _, tt := range []struct {
		chosen *configs.Config
		undo   string
	}{{second, "rm "}, {third, configs.DefaultCommand(second.File)}} {
		if undo, err := configs.SetDefault(tt.chosen.File); err != nil || !strings.HasPrefix(undo, tt.undo) {
			t.Fatalf("got %q, %v; want %q", undo, err, tt.undo)
		}

		// The first cluster's credentials are beside the link.
		c, err := configs.Load(configs.UserFile())
		if err != nil || configs.Find(c.TLSFolder()) != configs.Find(tt.chosen.TLSFolder()) {
			t.Errorf("the default is %+v, %v; want %s", c, err, tt.chosen.File)
		}
	}

	if err := errors.Join(os.Remove(configs.DefaultLink()), os.WriteFile(configs.DefaultLink(), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := configs.SetDefault(second.File); err == nil {
		t.Error("a file was replaced")
	}
}
