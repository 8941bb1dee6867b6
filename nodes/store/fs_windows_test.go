package store_test

import (
	"os"
	"path/filepath"
	"testing"

	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// Open recovers from a crash that left a file renamed to .old, with or without its replacement.
func TestOpen_RenamedHalfWay(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir, store.Options{})
	want := storetest.NewHarness(t, j).Put("k", "v")
	must(j.Close())
	must(os.Rename(filepath.Join(dir, "00000001.jsonl"), filepath.Join(dir, "00000001.jsonl.old")))
	must(os.WriteFile(filepath.Join(dir, "node.json.old"), []byte("{}"), 0o600))
	j = open(t, dir, store.Options{})
	storetest.NewHarness(t, j).Want(want)
	if names, err := os.ReadDir(dir); err != nil || len(names) != 3 {
		t.Errorf("got the files %v, %v; want 3", names, err)
	}
}
