package store_test

import (
	"errors"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// damageRandomly damages one segment, and returns a description of the damage.
func damageRandomly(d *storetest.Disk, r *rand.Rand) string {
	files := slices.DeleteFunc(names(d), func(name string) bool { return filepath.Ext(name) != ".jsonl" })
	i := r.IntN(len(files))
	name := filepath.Join("data", files[i])
	content := d.Content(name)
	switch r.IntN(3) {
	case 0:
		for range 1 + r.IntN(3) {
			content[r.IntN(len(content))] ^= 1 << r.IntN(8)
		}
		d.SetContent(name, content)
		return "flipped bits of " + name
	case 1:
		d.SetContent(name, content[:r.IntN(len(content))])
		return "cut " + name
	}
	if err := d.Remove(name); err != nil {
		panic(err)
	}
	return "removed " + name
}

// After any damage to a directory with several segments, Repair leaves no damage, and the journal works.
func TestRepair(t *testing.T) {
	disk, expected := segments(t)
	r := rand.New(rand.NewPCG(1, 1))
	now := storetest.NewHarness(t, nil).Now
	for range needs.Many(200) {
		d := disk.Killed()
		how := damageRandomly(d, r)
		o := store.Options{Owner: owner, FS: d, Now: now}
		before, err := store.Repair("data", o)
		if err != nil {
			t.Fatalf("%s: %v", how, err)
		}
		after, err := store.Check("data", o)
		if err != nil || len(after.Damage) > 0 {
			t.Fatalf("%s: after repairing %v: got damage %v, %v; want none", how, before.Damage, after.Damage, err)
		}
		j, err := store.Open("data", o)
		if err != nil {
			t.Fatalf("%s: %v", how, err)
		}
		// Only a repair that has removed something confirms a loss.
		if confirmed := j.Origin().Confirmed; confirmed.IsZero() != (len(before.Damage) == 0) {
			t.Fatalf("%s: after repairing %v: the loss is confirmed up to %s", how, before.Damage, confirmed)
		}
		h := storetest.NewHarness(t, j)
		for key := range expected {
			if _, err := j.Get([]byte(key)); err != nil {
				t.Fatalf("%s: get %s after a repair: %v", how, key, err)
			}
		}
		h.Want(h.Put("new", "value"))
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// Check and Dump read an undamaged directory without writing to it. Check rejects one that is not a data directory.
func TestCheck_Undamaged(t *testing.T) {
	disk, expected := segments(t)
	o := store.Options{FS: disk, Now: storetest.NewHarness(t, nil).Now}
	live := 0
	for _, r := range expected {
		if r[0].Live(o.Now()) {
			live++
		}
	}
	report, err := store.Check("data", o)
	if err != nil || report.Keys != live || report.Owner != owner || report.Segments < 3 {
		t.Fatalf("got %+v, %v, want %d keys", report, err, live)
	}
	disk.SetFault(func(s storetest.Step) error {
		if s.Op != "open" {
			t.Errorf("unexpected %s of %s, want only reads", s.Op, s.Name)
		}
		return nil
	})
	dumped := 0
	err = store.Dump("data", o, func(r events.Record) error { dumped++; return nil })
	if err != nil || dumped != live {
		t.Fatalf("dumped %d keys, %v, want %d", dumped, err, live)
	}
	stop := errors.New("enough")
	if err := store.Dump("data", o, func(events.Record) error { return stop }); !errors.Is(err, stop) {
		t.Fatalf("Dump returned %v, want the callback's error", err)
	}
	if _, err := store.Check(t.TempDir(), store.Options{}); !errors.Is(err, events.ErrWrongFolder) {
		t.Fatalf("Check of an empty directory: got %v, want ErrWrongFolder", err)
	}
}

// The description of damage names the file, the line, the reason and the key.
func TestDamage_Text(t *testing.T) {
	d := store.Damage{File: "00000001.jsonl", Line: 7, Reason: "its checksum does not match", Key: []byte("greeting")}
	for _, part := range []string{"00000001.jsonl:7", "checksum", `"greeting"`} {
		if !strings.Contains(d.String(), part) {
			t.Errorf("%q does not contain %q", d, part)
		}
	}
}

// FuzzSegment opens arbitrary bytes as a segment, and checks that a second start finds the same keys as the first.
func FuzzSegment(f *testing.F) {
	disk, _ := segments(f)
	for _, name := range names(disk) {
		if strings.HasSuffix(name, ".jsonl") {
			f.Add(disk.Content(filepath.Join("data", name)))
		}
	}
	ownerContent := disk.Content(ownerFile)
	now := storetest.NewHarness(f, nil).Now
	f.Fuzz(func(t *testing.T, content []byte) {
		d := storetest.NewDisk()
		d.SetContent(ownerFile, ownerContent)
		d.SetContent(firstSegment, content)
		var first string
		for start := range 2 {
			j, err := store.Open("data", store.Options{Owner: owner, FS: d, Now: now})
			if err != nil {
				t.Fatal(err)
			}
			keys, _, err := j.List(nil, nil, 1000)
			if err != nil && !errors.Is(err, events.ErrCorrupt) {
				t.Fatal(err)
			}
			if start == 1 && storetest.KeyText(keys) != first {
				t.Fatalf("the first start lists %q, the second %q", first, storetest.KeyText(keys))
			}
			first = storetest.KeyText(keys)
			if err := j.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A damaged store reports a version that is ahead of the clock, and peers remember that. After a repair, the node must
// not take its directory for an older copy.
func TestRepair_ConfirmsWhatTheDamagedStoreReported(t *testing.T) {
	disk, _ := segments(t)
	if err := disk.Remove(filepath.Join("data", "00000002.jsonl")); err != nil {
		t.Fatal(err)
	}
	o := store.Options{Owner: owner, FS: disk, Now: storetest.NewHarness(t, nil).Now}
	damaged, err := store.Open("data", o)
	if err != nil {
		t.Fatal(err)
	}
	reported := damaged.Newest()
	if err := damaged.Close(); err != nil {
		t.Fatal(err)
	}

	if _, err := store.Repair("data", o); err != nil {
		t.Fatal(err)
	}

	repaired, err := store.Open("data", o)
	if err != nil {
		t.Fatal(err)
	}
	defer repaired.Close()
	if confirmed := repaired.Origin().Confirmed; confirmed.Compare(reported) < 0 {
		t.Errorf("the loss is confirmed up to %s, but the node has reported %s", confirmed, reported)
	}
}
