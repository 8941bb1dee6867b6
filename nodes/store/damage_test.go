package store_test

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/segment"
	"dht/nodes/store/storetest"
)

// sampleSegment is a segment to be damaged, and its records, one per line.
type sampleSegment struct {
	owner   []byte // node.json
	content []byte
	records []events.Record
	ends    []int // the offset after each line's newline
}

var (
	ownerFile    = filepath.Join("data", "node.json")
	firstSegment = filepath.Join("data", "00000001.jsonl")
)

// writeSample writes a journal of size bytes in batches of one to four lines.
func writeSample(t *testing.T, size int) *sampleSegment {
	d := storetest.NewDisk()
	j := openOn(t, d)
	h := storetest.NewHarness(t, j)
	r := rand.New(rand.NewPCG(1, 2))
	f := &sampleSegment{owner: d.Content(ownerFile)}
	for bytes.LastIndexByte(d.Content(firstSegment), '\n') < size { // padding may follow
		var changes []events.Change
		for range 1 + r.IntN(4) {
			rec := events.Record{Key: fmt.Appendf(nil, "key %d", r.IntN(20)), Version: h.Clock.Next()}
			if r.IntN(8) == 0 {
				rec.Deleted = true
			} else {
				rec.Value = bytes.Repeat([]byte(" text @"), []int{1, 20, 150, 650}[r.IntN(4)])
			}
			f.records = append(f.records, rec)
			changes = append(changes, storetest.Write(rec))
		}
		if err := h.Apply(changes...); err != nil {
			t.Fatal(err)
		}
		if len(f.records) > 1000 {
			t.Fatal("the segment does not grow")
		}
	}
	mustClose(t, j)
	f.content = d.Content(firstSegment)
	for at := 0; at < len(f.content); {
		at += bytes.IndexByte(f.content[at:], '\n') + 1
		f.ends = append(f.ends, at)
	}
	if len(f.ends) != len(f.records) {
		t.Fatalf("got %d lines for %d records, want one each", len(f.ends), len(f.records))
	}
	return f
}

func openOn(t *testing.T, d *storetest.Disk) *store.Journal {
	t.Helper()
	j, err := store.Open("data", store.Options{Owner: owner, FS: d})
	if err != nil {
		t.Fatal(err)
	}
	return j
}

func mustClose(t *testing.T, j *store.Journal) {
	t.Helper()
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
}

// with returns a disk that holds content in place of the segment.
func (f *sampleSegment) with(content []byte) *storetest.Disk {
	d := storetest.NewDisk()
	d.SetContent(ownerFile, f.owner)
	d.SetContent(firstSegment, content)
	return d
}

// last returns, for each key, the index of its last record among the first n lines.
func (f *sampleSegment) last(n int) map[string]int {
	last := map[string]int{}
	for i, r := range f.records[:n] {
		last[string(r.Key)] = i
	}
	return last
}

// parallel calls work for every i below n.
func parallel(n int, work func(i int)) {
	var group sync.WaitGroup
	procs := runtime.GOMAXPROCS(0)
	for p := range procs {
		group.Go(func() {
			for i := p; i < n; i += procs {
				work(i)
			}
		})
	}
	group.Wait()
}

// With -exhaustive, the journal is opened for every cut and every flipped bit, which takes four minutes.
var exhaustive = flag.Bool("exhaustive", false, "open the journal for every cut and every flipped bit")

// A truncated journal contains an exact prefix of the records. The test cuts at every byte, except for most of those
// deep inside a long value.
func TestCut(t *testing.T) {
	needs.Speed(t)
	needs.Time(t)
	f := writeSample(t, 64<<10)
	parallel(len(f.content), func(cut int) {
		n := 0
		for n < len(f.ends) && f.ends[n]-1 <= cut { // the newline may be missing
			n++
		}
		if !*exhaustive && f.deepInValue(cut) && cut%16 != 0 { // still includes the sector boundaries
			return
		}
		if err := f.isPrefix(f.with(f.content[:cut]), n); err != nil && !t.Failed() {
			t.Errorf("cut at %d: %v", cut, err)
		}
	})
}

// deepInValue reports whether a byte is farther from both ends of its line than any field but the value.
func (f *sampleSegment) deepInValue(at int) bool {
	const fields = 150
	return !bytes.Contains(f.content[max(0, at-fields):min(len(f.content), at+fields)], []byte("\n")) && at > fields
}

func (f *sampleSegment) isPrefix(d *storetest.Disk, n int) error {
	got, last := 0, f.last(n)
	err := store.Dump("data", store.Options{FS: d}, func(r events.Record) error {
		got++
		if want := f.records[last[string(r.Key)]]; !storetest.Same(r, want) {
			return fmt.Errorf("got %v, want %v", r.Version, want.Version)
		}
		return nil
	})
	want := 0
	for _, i := range last {
		if !f.records[i].Deleted {
			want++
		}
	}
	if err == nil && got != want {
		err = fmt.Errorf("got %d keys, want %d", got, want)
	}
	return err
}

// With any bit flipped, a line is never mistaken for a valid one or for a torn write. The test also opens the journal
// for some of the bits, and for all that add or remove a newline.
func TestFlip(t *testing.T) {
	needs.Time(t)
	needs.Speed(t)
	f := writeSample(t, 64<<10)
	lines := make([]int, len(f.content)) // the line that a byte is in
	for at, n := 0, 0; at < len(lines); at++ {
		if lines[at] = n; at+1 == f.ends[n] {
			n++
		}
	}
	parallel(len(f.content), func(at int) {
		content := bytes.Clone(f.content)
		for bit := range 8 {
			content[at] ^= 1 << bit
			ends := f.content[at] == '\n' || content[at] == '\n'
			err := f.flipLine(content, at, lines[at])
			if err == nil && (*exhaustive || ends || (at*8+bit)%997 == 0 || at+1 == len(content)) {
				err = f.checkDamagedAt(content, lines[at])
			}
			if err != nil && !t.Failed() {
				t.Errorf("bit %d of byte %d flipped: %v", bit, at, err)
			}
			content[at] ^= 1 << bit
		}
	})
}

// flipLine checks that the line with the flipped bit is considered neither valid nor torn.
func (f *sampleSegment) flipLine(content []byte, at, n int) error {
	start := 0
	if n > 0 {
		start = f.ends[n-1]
	}
	if at == f.ends[n]-1 {
		return nil // only the newline changed, not the line
	}
	for raw := range bytes.SplitSeq(content[start:f.ends[n]-1], []byte("\n")) {
		if segment.Parse(raw, &segment.Line{}) == nil {
			return errors.New("the damaged line still parses")
		}
		if segment.Holed(raw, int64(start)) {
			return errors.New("the damaged line is mistaken for a torn write")
		}
		start += len(raw) + 1
	}
	return nil
}

// checkDamagedAt opens a journal with damage in line n. Keys with a record after the damage must be unchanged. All
// others must be unchanged or corrupt, but never absent.
func (f *sampleSegment) checkDamagedAt(content []byte, n int) error {
	j, err := store.Open("data", store.Options{Owner: owner, FS: f.with(content)})
	if err != nil {
		return err
	}
	defer j.Close()
	next := n + 1 // a lost newline also damages the next line
	for key, i := range f.last(len(f.records)) {
		got, err := j.Get([]byte(key))
		switch {
		case err == nil && !storetest.Same(got, f.records[i]):
			return fmt.Errorf("get %s: got %v, want %v", key, got.Version, f.records[i].Version)
		case err != nil && !errors.Is(err, events.ErrCorrupt):
			return err
		case err != nil && i > next:
			return fmt.Errorf("get %s: %w, although its record follows the damage", key, err)
		}
	}
	if _, err := j.Get([]byte("never there")); err == nil && j.Stats().Keys != f.live() {
		return errors.New("an unknown key is reported absent, although damage hides a record")
	}
	return nil
}

func (f *sampleSegment) live() (n int) {
	for _, i := range f.last(len(f.records)) {
		if !f.records[i].Deleted {
			n++
		}
	}
	return n
}

// TestCorrupt takes a damaged directory through reads, a write, Check and Repair.
func TestCorrupt(t *testing.T) {
	f := writeSample(t, 4<<10)
	content := bytes.Clone(f.content)
	content[f.ends[0]+len(`{"key":"`)+1] ^= 1 // the key of the second record
	d := f.with(content)
	j := openOn(t, d)
	h := storetest.NewHarness(t, j)
	if _, err := j.Get([]byte("new")); !errors.Is(err, events.ErrCorrupt) {
		t.Fatalf("get of an unknown key: %v, want %v", err, events.ErrCorrupt)
	}
	var saw events.Record
	r := events.Record{Key: []byte("new"), Value: []byte("v")}
	err := h.Apply(events.Change{Key: r.Key, Decide: func(current events.Record) (events.Record, bool) {
		saw = current
		h.Clock.Observe(current.Version)
		r.Version = h.Clock.Next()
		return r, true
	}})
	if err != nil || !saw.Corrupt || saw.Live(h.Now()) || saw.Version != j.Newest() && saw.Version.IsZero() {
		t.Fatalf("Decide saw %v, %v; want a corrupt record", saw, err)
	}
	h.Want(r)
	if _, _, err := j.List(nil, nil, 1); !errors.Is(err, events.ErrCorrupt) {
		t.Fatalf("list: %v, want %v", err, events.ErrCorrupt)
	}
	mustClose(t, j)

	report, err := store.Check("data", store.Options{FS: d})
	if err != nil || len(report.Damage) != 1 || report.Damage[0].Line != 2 || report.Damage[0].File != "00000001.jsonl" {
		t.Fatalf("Check = %+v, %v; want damage in line 2 of the first segment", report, err)
	}
	if _, err = store.Repair("data", store.Options{FS: d}); err != nil {
		t.Fatal(err)
	}
	bad := d.Content(filepath.Join("data", "00000001.bad"))
	if want := content[f.ends[0]:f.ends[1]]; !bytes.Equal(bad, want) {
		t.Fatalf("the .bad file contains %q, want %q", bad, want)
	}
	report, err = store.Check("data", store.Options{FS: d})
	if err != nil || len(report.Damage) != 0 {
		t.Fatalf("Check after Repair = %+v, %v; want no damage", report, err)
	}
	j = openOn(t, d)
	defer mustClose(t, j)
	h.Store = j
	h.Want(r)
	h.WantUnknown("never there")
}

// segments returns a cleanly closed disk with sealed, merged and active segments, and the records that it contains.
func segments(t testing.TB) (*storetest.Disk, map[string][]events.Record) {
	m := newModel(t, 4)
	m.options.Sealed = 700
	for len(names(m.disk)) < 7 || len(m.expected) < 20 {
		m.write(1 + m.rand.IntN(3))
	}
	if err := m.journal.Close(); err != nil {
		t.Fatal(err)
	}
	return m.disk.Killed(), m.expected
}

// checkIntact checks that a damaged directory returns, for each key, either the last write or ErrCorrupt.
func checkIntact(d *storetest.Disk, now func() time.Time, expected map[string][]events.Record) error {
	j, err := store.Open("data", store.Options{Owner: owner, FS: d, Now: now})
	if err != nil {
		return err
	}
	defer j.Close()
	for key, want := range expected {
		got, err := j.Get([]byte(key))
		switch {
		case err != nil && !errors.Is(err, events.ErrCorrupt):
			return err
		case err == nil && !storetest.Same(got, want[0]) && (got.Known() || want[0].Known()):
			return fmt.Errorf("get %s: got %v, want %v", key, got, want[0])
		}
	}
	return nil
}

// Flipped bits and truncation are detected in every segment. After a clean stop, that includes the last one.
func TestDamage_Segments(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	disk, expected := segments(t)
	now := storetest.NewHarness(t, nil).Now
	all := names(disk)
	files := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return filepath.Ext(name) != ".jsonl" })
	damaged := func(name string, change func([]byte) []byte) error {
		d := storetest.NewDisk()
		for _, n := range all {
			d.SetContent(filepath.Join("data", n), disk.Content(filepath.Join("data", n)))
		}
		d.SetContent(name, change(disk.Content(name)))
		return checkIntact(d, now, expected)
	}
	for _, file := range files {
		name := filepath.Join("data", file)
		size := len(disk.Content(name))
		parallel(size*8, func(bit int) {
			if bit%23 != 0 {
				return
			}
			err := damaged(name, func(b []byte) []byte { b[bit/8] ^= 1 << (bit % 8); return b })
			if err == nil {
				err = damaged(name, func(b []byte) []byte { return b[:bit/8] })
			}
			if err != nil && !t.Failed() {
				t.Errorf("%s, bit %d: %v", file, bit, err)
			}
		})
	}
}

// A blank sector before the last batch is damage, although it looks like the result of a power loss.
func TestZeroedSector(t *testing.T) {
	f := writeSample(t, 16<<10)
	last := bytes.LastIndex(f.content, []byte(`,"synced":`))
	batch := bytes.LastIndexByte(f.content[:last], '\n') + 1
	for at := 0; at+512 <= batch; at += 512 {
		content := bytes.Clone(f.content)
		copy(content[at:], bytes.Repeat([]byte{"\x00\r"[at/512%2]}, 512))
		n := 0
		for f.ends[n] < at+512 {
			n++
		}
		if err := f.checkDamagedAt(content, n); err != nil {
			t.Fatalf("sector at %d: %v", at, err)
		}
	}
}

// If a segment is missing, the records before it are not trusted.
func TestMissingSegment(t *testing.T) {
	disk, expected := segments(t)
	now := storetest.NewHarness(t, nil).Now
	for _, name := range names(disk) {
		if filepath.Ext(name) != ".jsonl" || name == "00000001.jsonl" {
			continue
		}
		d := disk.Killed()
		if err := d.Remove(filepath.Join("data", name)); err != nil {
			t.Fatal(err)
		}
		if err := checkIntact(d, now, expected); err != nil {
			t.Fatalf("without %s: %v", name, err)
		}
		staysCorrupt(t, d)
	}
}

// staysCorrupt checks that merges in a damaged directory do not turn corrupt keys into absent ones.
func staysCorrupt(t *testing.T, d *storetest.Disk) {
	t.Helper()
	m := newModelOn(t, d, 700)
	run(m, 200)
	if err := m.journal.Close(); err != nil {
		t.Fatal(err)
	}
	m.open()
	if _, err := m.journal.Get([]byte("never there")); !errors.Is(err, events.ErrCorrupt) {
		t.Fatalf("Get of an unknown key after merges: got %v, want ErrCorrupt", err)
	}
}
