package store_test

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// Segments are merged on the real file system while they are being read.
func TestMerge_OnDisk(t *testing.T) {
	dir, merges := t.TempDir(), make(chan events.Event, 1)
	o := store.Options{Sealed: 4096, Memory: 1, Notify: func(e events.Event) {
		if e.Type == events.EventMerge {
			select {
			case merges <- e:
			default:
			}
		}
	}}
	j := open(t, dir, o)
	h := storetest.NewHarness(t, j)
	first := h.Put("first", strings.Repeat("x", 100))
	for i, merged := 0, 0; merged < 3; i++ {
		last := h.Put("k", strings.Repeat("v", 500)+strconv.Itoa(i))
		h.Want(first)
		h.Want(last)
		select {
		case <-merges:
			merged++
		default:
		}
		if i == 10_000 {
			t.Fatal("no merge happened")
		}
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	names, err := os.ReadDir(dir)
	for _, n := range names {
		if ext := filepath.Ext(n.Name()); err != nil || ext != ".jsonl" && ext != ".json" && n.Name() != "lock" {
			t.Errorf("unexpected file %s, %v", n.Name(), err)
		}
	}
	h.Store = open(t, dir, o)
	h.Want(first)
}
