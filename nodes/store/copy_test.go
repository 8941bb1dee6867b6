package store_test

import (
	"errors"
	"path/filepath"
	"testing"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

func TestCopy_HasValuesAndTombstones(t *testing.T) {
	from := open(t, "from", store.Options{FS: storetest.NewDisk()})
	to := open(t, "to", store.Options{FS: storetest.NewDisk()})
	h := storetest.NewHarness(t, from)
	value, tombstone := h.Put("kept", "v"), h.Delete("deleted")

	if n, err := store.Copy(from, to); n != 2 || err != nil {
		t.Fatalf("Copy() = %d, %v; want 2 records", n, err)
	}
	h.Store = to
	h.Want(value)
	h.Want(tombstone)
	if got := to.Origin().Confirmed; got != from.Newest() {
		t.Errorf("the copy may lack writes up to %s, want %s", got, from.Newest())
	}

	if _, err := store.Copy(from, to); !errors.Is(err, events.ErrRefused) {
		t.Errorf("a copy into a journal with records: got %v, want ErrRefused", err)
	}
}

// A directory that is set aside may have the only copy of a write.
func TestMove_TakesTheRecordsAlong(t *testing.T) {
	dir, aside := t.TempDir(), filepath.Join(t.TempDir(), "aside")
	j := open(t, dir, store.Options{})
	h := storetest.NewHarness(t, j)
	value := h.Put("k", "v")
	mustClose(t, j)

	if err := store.Move(dir, aside); err != nil {
		t.Fatal(err)
	}
	h.Store = open(t, aside, store.Options{})
	h.Want(value)
	h.Store = open(t, dir, store.Options{})
	h.WantUnknown("k")
}
