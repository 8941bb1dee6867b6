package remembered_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"dht/configs"
	"dht/configs/remembered"
	"dht/events"
)

func TestMaps(t *testing.T) {
	c := &configs.Config{Name: "home", File: filepath.Join(t.TempDir(), "cluster.toml"), TLS: "tls"}
	setID := func(id string) error { return os.WriteFile(c.StateFile(configs.IDFile), []byte(id), 0o600) }
	want := func(when string, n int, err error) {
		t.Helper()
		if got := remembered.Maps(c, "pi"); err != nil || len(got) != n || (n > 0 && got[0].Epoch() != 2) {
			t.Fatalf("%s: got %d maps and the error %v, want %d maps from epoch 2", when, len(got), err, n)
		}
	}

	nodes := []events.Member{{Name: "pi", Rule: "otherwise"}, {Name: "mac", Rule: "otherwise"}}
	maps := []events.Cluster{
		{Name: "home", Epoch: 2, Copies: 2, Nodes: nodes},
		{Name: "home", Epoch: 1, Copies: 1, Nodes: nodes},
	}

	want("before the first run", 0, nil)
	want("while keys move", 2, errors.Join(setID("ours"), remembered.SaveMaps(c, "pi", maps)))
	want("when they have moved", 1, c.SaveMachine("pi", configs.Machine{SettledMap: remembered.Maps(c, "pi")[0].ID()}))
	want("in another cluster of that name", 0, setID("theirs"))
}
