package store_test

import (
	"bytes"
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// tampering is a modification of a data directory while its node is stopped.
type tampering func(d *storetest.Disk, files []string)

func content(d *storetest.Disk, file string) []byte { return d.Content(filepath.Join("data", file)) }

// without returns b without its lines i to j-1.
func without(b []byte, i, j int) []byte {
	lines := bytes.SplitAfter(b, []byte("\n"))
	return bytes.Join(slices.Delete(lines, i, j), nil)
}

func lines(b []byte) int { return bytes.Count(b, []byte("\n")) }

// tamperings returns every way to remove a line or a tail, and to remove, empty, replace or extend a segment.
func tamperings(disk *storetest.Disk, files []string) (all []tampering) {
	set := func(file string, b []byte) {
		all = append(all, func(d *storetest.Disk, _ []string) { d.SetContent(filepath.Join("data", file), b) })
	}
	for _, file := range files {
		b := content(disk, file)
		for i := range lines(b) {
			set(file, without(b, i, i+1))
			set(file, without(b, i, lines(b)))
		}
		for _, other := range files {
			if other != file {
				set(file, content(disk, other))
			}
		}
		set(file, nil)
		set(file, append(slices.Clone(b), b...))
		set(file, append(slices.Clone(b), without(b, 1, lines(b))...))
	}
	for i := range files {
		all = append(all, func(d *storetest.Disk, files []string) {
			for _, file := range files[i:] {
				if err := d.Remove(filepath.Join("data", file)); err != nil {
					panic(err)
				}
			}
		})
	}
	return all
}

// After a clean stop, every modification that leaves whole lines is reported as damage. No key returns an older value
// or appears absent. Writes do not clear the damage, but Repair does.
func TestTampering(t *testing.T) {
	needs.Speed(t)
	disk, expected := segments(t)
	now := storetest.NewHarness(t, nil).Now
	files := slices.DeleteFunc(names(disk), func(name string) bool { return filepath.Ext(name) != ".jsonl" })
	for i, tampering := range tamperings(disk, files) {
		d := disk.Killed()
		tampering(d, files)
		o := store.Options{Owner: owner, FS: d, Now: now}
		if r, err := store.Check("data", o); err != nil || len(r.Damage) == 0 {
			t.Fatalf("change %d: Check = %+v, %v; want damage", i, r, err)
		}
		for start := range 3 {
			if err := checkIntact(d, now, expected); err != nil {
				t.Fatalf("change %d, start %d: %v", i, start, err)
			}
			if err := stillCorrupt(d, o, string(rune('a'+start))); err != nil {
				t.Fatalf("change %d, start %d: %v", i, start, err)
			}
		}
		if _, err := store.Repair("data", o); err != nil {
			t.Fatalf("change %d: %v", i, err)
		}
		if r, err := store.Check("data", o); err != nil || len(r.Damage) > 0 {
			t.Fatalf("change %d: Check after Repair = %+v, %v; want no damage", i, r, err)
		}
	}
}

// stillCorrupt writes a key, and checks that it can be read while unknown keys remain corrupt.
func stillCorrupt(d *storetest.Disk, o store.Options, key string) error {
	j, err := store.Open("data", o)
	if err != nil {
		return err
	}
	h := storetest.NewHarness(nil, j)
	h.Clock.Observe(j.Newest())
	r := events.Record{Key: []byte("written/" + key), Value: []byte("v"), Version: h.Clock.Next()}
	err = h.Apply(storetest.Write(r))
	if got, failed := j.Get(r.Key); err == nil && (failed != nil || !storetest.Same(got, r)) {
		err = errors.New("a key written after the damage cannot be read")
	}
	if _, failed := j.Get([]byte("never there")); err == nil && !errors.Is(failed, events.ErrCorrupt) {
		err = errors.New("an unknown key is not reported as corrupt")
	}
	return errors.Join(err, j.Close())
}

// A directory from before node.json recorded the end of the journal opens without damage.
func TestJournalEnd_NotRecorded(t *testing.T) {
	disk, expected := segments(t)
	now := storetest.NewHarness(t, nil).Now
	noted := disk.Content(ownerFile)
	before, _, ok := bytes.Cut(noted, []byte(`,"end":`))
	if !ok {
		t.Fatalf("node.json lacks the end of the journal: %s", noted)
	}
	disk.SetContent(ownerFile, append(bytes.Clone(before), "}\n"...))
	r, err := store.Check("data", store.Options{FS: disk, Now: now})
	if err != nil || len(r.Damage) > 0 {
		t.Fatalf("Check = %+v, %v; want no damage", r, err)
	}
	if err := checkIntact(disk, now, expected); err != nil {
		t.Fatal(err)
	}
	if got := disk.Content(ownerFile); !bytes.Equal(got, noted) && !bytes.Contains(got, []byte(`"end"`)) {
		t.Fatalf("after a start and a clean stop, node.json lacks the end: %s", got)
	}
}

// Repeated clean restarts are not mistaken for damage.
func TestJournalEnd_CleanRestarts(t *testing.T) {
	m := newModel(t, 3)
	for range 30 {
		run(m, 5)
		if err := m.journal.Close(); err != nil {
			t.Fatal(err)
		}
		r, err := store.Check("data", store.Options{FS: m.disk, Now: m.Now})
		if err != nil || len(r.Damage) > 0 || r.Torn > 0 {
			t.Fatalf("Check = %+v, %v; want no damage and nothing torn", r, err)
		}
		m.open()
		m.check()
		m.Advance(time.Second)
	}
}
