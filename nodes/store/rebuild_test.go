package store_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"dht/nodes/store"
)

// A node that has lost the record of its promises must refill before it votes.
func TestRebuildOwner(t *testing.T) {
	dir, o := t.TempDir(), store.Options{Owner: store.Owner{Cluster: "home", Node: "a"}}
	isNew := func() bool {
		j, err := store.Open(dir, o)
		must(err)
		defer func() { must(errors.Join(j.MarkFilled(), j.Close())) }()
		return j.IsNew()
	}
	isNew()
	if must(store.RebuildOwner(dir, o.Owner, nil)); isNew() {
		t.Error("an undamaged node.json was replaced")
	}
	must(os.Truncate(filepath.Join(dir, "node.json"), 0))
	if _, err := store.Repair(dir, o); !errors.Is(err, store.ErrOwnerDamaged) {
		t.Errorf("Repair: got %v, want ErrOwnerDamaged", err)
	}
	if must(store.RebuildOwner(dir, o.Owner, nil)); !isNew() {
		t.Error("the journal does not count as new")
	}
}
