package remembered_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/adrg/xdg"

	"dht/configs"
	"dht/configs/remembered"
	"dht/events/util/shellword"
)

// The directory of a cluster whose file can be found may be in use, and must not be moved.
func TestCheckIdentity_NamesTheOwner(t *testing.T) {
	t.Cleanup(xdg.Reload)
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	xdg.Reload()
	create := func(dir, id string) string {
		file := filepath.Join(dir, "cluster.toml")
		err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(file, nil, 0o600),
			os.WriteFile(filepath.Join(dir, configs.IDFile), []byte(id), 0o600))
		if err != nil {
			t.Fatal(err)
		}
		return configs.Find(file)
	}
	first := create(filepath.Dir(configs.UserFile()), "first")
	joined := create(filepath.Join(filepath.Dir(first), "b-123456"), "joined")
	c := &configs.Config{File: create(t.TempDir(), "new"), TLS: "tls"}

	for id, want := range map[string]string{"first": first, "joined": joined, "unknown": "run: mv "} {
		err := remembered.CheckIdentity(c, filepath.Dir(create(t.TempDir(), id)))
		advice := fmt.Sprint(err)
		if !strings.Contains(advice, want) || strings.Contains(advice, "mv ") != (id == "unknown") {
			t.Errorf("%s: got %v, want %s", id, err, want)
		}
	}

	// dht join has set the node's data aside, and has taken its place.
	dir := filepath.Join(t.TempDir(), "pi")
	for suffix, id := range map[string]string{"": "joined", ".older-1": "new", ".older-2": "new", ".older-3": "first",
		"pe": "new"} {
		create(dir+suffix, id)
	}
	want := "--data " + shellword.Path(dir+".older-2") + ";"
	if err := remembered.CheckIdentity(c, dir); !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}
