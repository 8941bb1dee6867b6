package client_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
)

// A listing and a dump have the keys that a damaged node still serves, on every page. They then fail, unless other
// nodes have copies.
func TestClient_KeysOfADamagedNode(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	for copies, wantErr := range map[events.Copies]error{1: events.ErrCorrupt, 3: nil} {
		c := newCluster(t, nodetest.Three(1, copies))
		cl := c.client()
		c.awaitReady(cl)
		c.put(cl, "lost", "the first record", client.Level(events.LevelAll))

		want := map[string]string{"mac's": "v"}
		for i := range 1100 { // more than a page of linux
			want[fmt.Sprint("later-", i)] = "v"
		}
		items := func(yield func(client.Item, error) bool) {
			for key, value := range want {
				if !yield(client.Item{Key: []byte(key), Value: []byte(value)}, nil) {
					return
				}
			}
		}
		if _, err := cl.Load(t.Context(), items, func() {}); err != nil {
			t.Fatal(err)
		}
		if copies > 1 {
			want["lost"] = "the first record"
		}

		c.kill("linux")
		replaceInFile(t, filepath.Join(c.dir, "linux", "00000001.jsonl"), "the first record", "the worst record")
		c.start("linux")
		c.awaitReady(cl)

		dumped, errs := dumpOf(t, cl, "")
		if !maps.Equal(dumped, want) || len(errs) > 1 || !errors.Is(errors.Join(errs...), wantErr) {
			t.Errorf("at %d copies, the dump has %d of %d keys, and the errors %v", copies, len(dumped), len(want), errs)
		}

		listed := 0
		var last error
		for _, last = range cl.List(t.Context(), nil) {
			if last == nil {
				listed++
			}
		}
		if listed != len(want) || !errors.Is(last, wantErr) {
			t.Errorf("at %d copies, the listing has %d of %d keys, and the error %v", copies, listed, len(want), last)
		}
	}
}

func replaceInFile(t *testing.T, path, old, replacement string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, bytes.Replace(text, []byte(old), []byte(replacement), 1), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}
