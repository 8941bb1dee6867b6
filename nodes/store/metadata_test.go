package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// The reserved version and the "new" flag survive a restart, Check, Repair and a new cluster map.
func TestMetadata_Persists(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir, store.Options{})
	h := storetest.NewHarness(t, j)
	h.Put("k", "to be damaged")
	h.Put("other", "v")
	want := metadata{reserved: h.Clock.Next()}
	must(errors.Join(h.Reserve(want.reserved), j.Close()))
	file, err := os.ReadFile(filepath.Join(dir, "node.json"))
	note := `"reserved":"` + want.reserved.String() + `","new":true}`
	if err != nil || !bytes.Contains(file, []byte(note)) {
		t.Fatalf("node.json is %s, %v; want it to contain %s", file, err, note)
	}
	segment := filepath.Join(dir, "00000001.jsonl")
	rewrite(segment, func(b []byte) []byte { return bytes.Replace(b, []byte("damaged"), []byte("DAMAGED"), 1) })
	if r, err := store.Check(dir, store.Options{}); err != nil || len(r.Damage) != 1 {
		t.Fatalf("Check = %v, %v; want one damaged line", r, err)
	}
	if _, err := store.Repair(dir, store.Options{}); err != nil {
		t.Fatal(err)
	}
	next := store.Owner{Cluster: owner.Cluster, Node: owner.Node, Map: events.MapID{Epoch: owner.Map.Epoch + 1}}
	for range 2 {
		j := open(t, dir, store.Options{Owner: next})
		if got := metadataOf(j); got != want {
			t.Fatalf("got %v, want %v", got, want)
		}
		want.filled = true
		if err := j.MarkFilled(); err != nil || metadataOf(j) != want {
			t.Fatalf("filled: got %v, %v, want %v", metadataOf(j), err, want)
		}
		must(j.Close())
	}
}

// A directory from before node.json had these fields does not count as new.
func TestMetadata_OlderDirectory(t *testing.T) {
	dir := t.TempDir()
	must(os.WriteFile(filepath.Join(dir, "node.json"),
		[]byte(`{"cluster":"three","node":"linux","map":"1-0000000000000abc"}`), 0o600))
	if got := metadataOf(open(t, dir, store.Options{})); got != (metadata{filled: true}) {
		t.Fatalf("got %v, want filled and no reservation", got)
	}
}

// After a kill or a power loss at any step of a metadata write, either the old or the new metadata is found, and always
// the new one if it was acknowledged.
func TestMetadata_Crash(t *testing.T) {
	for _, way := range metadataWrites {
		t.Run(way.name, way.testCrash)
	}
}

// metadataWrite is one of the ways in which node.json changes.
type metadataWrite struct {
	name    string
	inPlace bool
	steps   []string
}

var metadataWrites = []metadataWrite{
	{"replace", false, []string{"create", "write", "sync", "rename", "syncdir"}},
	{"in place", true, []string{"write", "sync"}},
}

// prepare makes the next reservation use this way. A file whose length changes is replaced.
func (way metadataWrite) prepare(m *model) {
	if !way.inPlace {
		name := filepath.Join("data", "node.json")
		m.disk.SetContent(name, append(m.disk.Content(name), '\n'))
	}
}

func (way metadataWrite) testCrash(t *testing.T) {
	old, next := 0, 0
	for k, done := 0, false; !done; k++ {
		for seed := range uint64(30) {
			m := newModel(t, seed)
			m.writeMetadata()
			way.prepare(m)
			last := m.disk.Steps() + k
			m.disk.SetFault(func(s storetest.Step) error {
				if s.N > last {
					return storetest.ErrPower
				}
				return nil
			})
			before := m.metadata[0]
			m.writeMetadata()
			done = len(m.metadata) == 1
			m.crash()
			m.open()
			m.check()
			if m.metadata[0] == before {
				old++
			} else if !done {
				next++
			}
		}
		if done && k < len(way.steps) {
			t.Fatalf("a metadata write took only %d steps", k)
		}
	}
	if old == 0 || next == 0 {
		t.Fatalf("the old metadata survived %d times and the new %d times, want both to occur", old, next)
	}
}

// If a step of a metadata write fails, with any relevant error, the old metadata is kept. The next write succeeds
// unless the journal has stopped.
func TestMetadata_DiskErrors(t *testing.T) {
	for _, way := range metadataWrites {
		t.Run(way.name, way.testErrors)
	}
}

func (way metadataWrite) testErrors(t *testing.T) {
	for _, op := range way.steps {
		for _, errno := range errnos {
			m := newModel(t, 1)
			before := m.Clock.Next()
			must(m.Reserve(before))
			way.prepare(m)
			f := &failing{op: op, k: 1, errno: errno}
			m.disk.SetFault(f.step)
			want := events.ErrReadOnly
			switch {
			case op == "sync", op == "syncdir", errno == syscall.EIO:
				want = events.ErrStopped
			case errno == syscall.EMFILE, errno == syscall.ENFILE:
				want = events.ErrBusy
			}
			if err := m.Reserve(m.Clock.Next()); !errors.Is(err, want) || !errors.Is(err, errno) {
				t.Fatalf("%s, %v: reserve: %v, want %v", op, errno, err, want)
			}
			if got := m.journal.Reserved(); got != before {
				t.Fatalf("%s, %v: reserved %v, want %v", op, errno, got, before)
			}
			if want == events.ErrStopped {
				m.wantStopped()
				continue
			}
			if err := errors.Join(m.journal.MarkFilled(), m.journal.Ready()); err != nil {
				t.Fatalf("%s, %v: the next metadata write: %v", op, errno, err)
			}
			must(m.journal.Close())
			m.open()
			if got := metadataOf(m.journal); got != (metadata{before, true}) {
				t.Fatalf("%s, %v: after a restart: got %v, want the earlier reservation and filled", op, errno, got)
			}
		}
	}
}

// A journal whose directory was moved does not write to the directory that now has its path.
func TestMetadata_MovedDirectory(t *testing.T) {
	skipOnWindows(t)
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "data")
		first := storetest.NewHarness(t, open(t, dir, store.Options{}.CheckPathAlways()))
		synctest.Wait() // until the merger has checked the directory too
		must(os.Rename(dir, dir+".old"))
		open(t, dir, store.Options{})
		if err := first.Reserve(first.Clock.Next()); !errors.Is(err, events.ErrStopped) {
			t.Fatalf("Reserve in a moved directory: got %v, want %v", err, events.ErrStopped)
		}
		file, err := os.ReadFile(filepath.Join(dir, "node.json"))
		if err != nil || bytes.Contains(file, []byte("reserved")) {
			t.Fatalf("the other journal's node.json is %s, %v; want no reservation", file, err)
		}
	})
}

// The current and the pending cluster map survive a restart, even if the journal is opened with an older map.
func TestSetMaps_Persists(t *testing.T) {
	dir := t.TempDir()
	j := open(t, dir, store.Options{})
	newer := events.MapID{Epoch: owner.Map.Epoch + 1, Hash: 9}
	maps := []events.Cluster{{Name: owner.Cluster, Epoch: newer.Epoch, Copies: 3},
		{Name: owner.Cluster, Epoch: owner.Map.Epoch, Copies: 1}}
	next := func(decide func(events.Record) (events.Record, bool)) {
		done := make(chan error, 1)
		j.UpdatePendingMap(decide, func(err error) { done <- err })
		must(<-done)
	}
	must(j.SetMaps(newer, maps))
	accepted := events.Record{Version: events.NewClock(time.Now).Next(), Value: []byte(`{"epoch":9}`)}
	next(func(events.Record) (events.Record, bool) { return accepted, true })
	must(j.Close())
	j = open(t, dir, store.Options{})
	if got := j.Maps(); !reflect.DeepEqual(got, maps) {
		t.Errorf("after a restart the maps are %v, want %v", got, maps)
	}
	next(func(got events.Record) (events.Record, bool) {
		if !reflect.DeepEqual(got, accepted) {
			t.Errorf("after a restart the pending map is %v, want %v", got, accepted)
		}
		return got, false
	})
	must(j.Close())
}

// A change that spans sectors could be torn, so only the versions of a few peers are written in place.
func TestPeerVersions_WrittenInPlaceWithinOneSector(t *testing.T) {
	for peers, wantReplaced := range map[int]bool{4: false, 40: true} {
		m := newModel(t, 1)
		versions := map[string]events.Version{}
		save := func() {
			versions = map[string]events.Version{}
			for i := range peers {
				versions[fmt.Sprint("peer", i)] = m.Clock.Next()
			}
			done := make(chan error)
			m.journal.SavePeerVersions(versions, func(err error) { done <- err })
			must(<-done)
		}
		save()
		replaced := false
		m.disk.SetFault(func(s storetest.Step) error {
			if s.Op == "rename" {
				replaced = true
			}
			return nil
		})
		save()
		if replaced != wantReplaced {
			t.Errorf("%d peers: file replaced = %v, want %v", peers, replaced, wantReplaced)
		}
		m.crash()
		m.open()
		if got := m.journal.PeerVersions(); !reflect.DeepEqual(got, versions) {
			t.Errorf("%d peers: after a crash the versions are %v, want %v", peers, got, versions)
		}
	}
}
