//go:build unix

package remembered_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/adrg/xdg"

	"dht/configs"
	"dht/configs/remembered"
	"dht/events"
)

func TestFindMove(t *testing.T) {
	const (
		one      = `{"maps":[{"copies":1}]}`
		three    = `{"maps":[{"copies":3}]}`
		changing = `{"maps":[{"copies":3},{"copies":1}]}`
		link     = "a link to the last directory"
		foreign  = "of another cluster"
	)
	for _, tt := range []struct {
		name        string
		copies      events.Copies // in the cluster file
		last, other string        // the node.json of each directory
		isNamed     bool          // other is not the default directory
		want        string
	}{
		{"both have data", 3, three, three, false, "data both in"},
		{"only the last has data", 1, one, "", false, ""},
		{"only the default has data", 1, "", one, false, ""},
		{"the default is a link", 1, one, link, false, ""},
		{"the default is foreign", 1, one, foreign, false, ""},
		{"named, with data", 1, one, one, true, ""},
		{"named and empty", 1, one, "", true, "has no data"},
		{"named and empty, and the last is gone", 1, "", "", true, ""},
		{"three copies since the file was written", 1, three, "", true, ""},
		{"one copy since the file was written", 3, one, "", true, "has no data"},
		{"on the way to three copies", 3, changing, "", true, "has no data"},
		{"no maps, one copy", 1, "{}", "", true, "has no data"},
		{"no maps, three copies", 3, "{}", "", true, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := t.TempDir()
			t.Cleanup(xdg.Reload)
			t.Setenv("XDG_DATA_HOME", root)
			xdg.Reload()
			write := func(dir, name, text string) {
				if text == "" {
					return
				}
				err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
				if err != nil {
					t.Fatal(err)
				}
			}

			c := &configs.Config{Name: "home", File: filepath.Join(root, "cluster.toml"), TLS: "tls", Copies: tt.copies}
			write(root, configs.IDFile, "ours")
			last := filepath.Join(root, "last")
			write(last, "node.json", tt.last)
			if err := c.SaveMachine("pi", configs.Machine{Data: last}); err != nil {
				t.Fatal(err)
			}

			n := configs.Node{Name: "pi"}
			other := c.DefaultDataFolder(n)
			if tt.isNamed {
				other = filepath.Join(root, "named")
				n.Data = other
			}
			switch tt.other {
			case link:
				if err := errors.Join(os.MkdirAll(filepath.Dir(other), 0o700), os.Symlink(last, other)); err != nil {
					t.Fatal(err)
				}
			case foreign:
				write(other, "node.json", one)
				write(other, configs.IDFile, "theirs")
			default:
				write(other, "node.json", tt.other)
			}

			got := ""
			if move := remembered.FindMove(c, n); move != nil {
				got = move.Problem()
			}
			if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestFindMove_DefaultDirectoryMayBeOutdated(t *testing.T) {
	root := t.TempDir()
	t.Cleanup(xdg.Reload)
	t.Setenv("XDG_DATA_HOME", root)
	xdg.Reload()

	c := &configs.Config{Name: "home", File: filepath.Join(root, "cluster.toml"), TLS: "tls", Copies: 3}
	n := configs.Node{Name: "pi"}
	dir := c.DefaultDataFolder(n)
	err := errors.Join(os.MkdirAll(dir, 0o700),
		os.WriteFile(filepath.Join(dir, "node.json"), []byte(`{"maps":[{"copies":3}]}`), 0o600))
	if err != nil {
		t.Fatal(err)
	}

	// The node has left the default directory for a disk that is not mounted, directly or by way of another disk.
	for _, previous := range []string{dir, filepath.Join(root, "old disk")} {
		record := configs.Machine{Data: filepath.Join(root, "disk"), Previous: previous}
		if err := c.SaveMachine("pi", record); err != nil {
			t.Fatal(err)
		}
		if move := remembered.FindMove(c, n); move == nil || !strings.Contains(move.Problem(), "although pi last ran") {
			t.Errorf("after a run in %s, got %+v, want a refusal", previous, move)
		}
	}

	// The saved maps are newer than those in the default directory, and so decide the advice for a lost disk.
	for copies, want := range map[events.Copies]string{1: "dht node --data ", 2: "mv "} {
		m := events.Cluster{Name: c.Name, Epoch: 2, Copies: copies,
			Nodes: []events.Member{{Name: "pi", Rule: "otherwise"}, {Name: "nas", Rule: "otherwise"}}}
		if err := remembered.SaveMaps(c, "pi", []events.Cluster{m}); err != nil {
			t.Fatal(err)
		}
		advice := remembered.FindMove(c, n).Advice("dht node")
		if _, first, _ := strings.Cut(advice, "run: "); !strings.HasPrefix(first, want) {
			t.Errorf("with %s copies, got %q, want the command %q first", copies, advice, want)
		}
	}
}
