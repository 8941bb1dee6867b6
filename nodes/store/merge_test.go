package store_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store"
	"dht/nodes/store/storetest"
)

// lineBytes is the approximate size of a line with a value of 100 bytes.
const lineBytes = 200

// overwrite writes to random keys out of n, in batches of 100, and calls each after every batch.
func overwrite(t *testing.T, h *storetest.Harness, r *rand.Rand, n, times int, each func()) {
	value := fmt.Sprintf("%0100d", 7)
	for range times / 100 {
		var changes []events.Change
		for range 100 {
			changes = append(changes, storetest.Write(events.Record{
				Key: fmt.Appendf(nil, "key:%06d", r.IntN(n)), Value: []byte(value), Version: h.Clock.Next()}))
		}
		if err := h.Apply(changes...); err != nil {
			t.Fatal(err)
		}
		each()
	}
}

// writeUntilSize calls write until the disk holds at most size bytes. The writes seal segments, which starts merges.
// They are paced, because on a busy machine they could outrun the merger.
func writeUntilSize(t *testing.T, d *storetest.Disk, size int64, write func(i int)) {
	t.Helper()
	pace := time.NewTicker(time.Millisecond)
	defer pace.Stop()
	for i := 0; d.Size() > size; i++ {
		if i > 10_000 {
			t.Fatalf("%d bytes are left, want at most %d", d.Size(), size)
		}
		write(i)
		<-pace.C
	}
}

// While 20,000 keys are overwritten repeatedly, the directory stays below 2.5 times the size of the live records.
func TestMerge_DiskUse(t *testing.T) {
	needs.Speed(t)
	const keys = 20_000
	d := storetest.NewDisk()
	var reclaimed int64 // bytes that merges have freed
	o := store.Options{Owner: owner, FS: d, Notify: func(e events.Event) {
		if e.Type == events.EventMerge && e.Detail != "" {
			reclaimed += e.Bytes
		}
	}}
	j, err := store.Open("data", o)
	if err != nil {
		t.Fatal(err)
	}
	h := storetest.NewHarness(t, j)
	r := rand.New(rand.NewPCG(1, 1))
	overwrite(t, h, r, keys, 2*keys, func() {})
	peak, live := int64(0), int64(keys*lineBytes)
	overwrite(t, h, r, keys, 6*keys, func() { peak = max(peak, d.Size()) })
	if peak > live*5/2 {
		t.Fatalf("the directory peaked at %d bytes for %d live bytes, want at most 2.5 times that", peak, live)
	}
	t.Logf("peak size: %.2f times the live data", float64(peak)/float64(live))
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	if written := int64(8 * keys * lineBytes); reclaimed < written/2 || reclaimed > written {
		t.Errorf("merges reported %d bytes reclaimed of %d written, want at least half", reclaimed, written)
	}
	report, err := store.Check("data", o)
	if err != nil || report.Bytes > live*5/2 {
		t.Fatalf("Check = %+v, %v; want at most 2.5 times the live bytes", report, err)
	}
}

// After all keys are deleted, merges remove the tombstones once they may be forgotten.
func TestMerge_RemovesTombstones(t *testing.T) {
	d := storetest.NewDisk()
	m := newModelOn(t, d, 1024)
	for i := range 100 {
		m.Put(fmt.Sprint(i), "value")
	}
	for i := range 100 {
		m.Delete(fmt.Sprint(i))
	}
	m.Put("last", "value")
	m.Advance(2 * time.Minute)
	m.journal.Forget(events.LastAt(m.Now()))
	writeUntilSize(t, d, 4096, func(i int) {
		m.Put("last", fmt.Sprint(i))
		m.Advance(time.Minute)
	})
	m.WantUnknown("7")
	if err := m.journal.Close(); err != nil {
		t.Fatal(err)
	}
	m.open()
	m.WantUnknown("7")
	if s := m.journal.Stats(); s.Keys != 1 {
		t.Fatalf("got %d keys, want 1", s.Keys)
	}
}

// Merges remove the drop records that a node writes when its keys have moved away, even while tombstones must be kept.
// Otherwise it would merge them again and again.
func TestMerge_RemovesDropRecords(t *testing.T) {
	d := storetest.NewDisk()
	m := newModelOn(t, d, 1024)
	m.journal.Forget(events.Version{})
	for i := range 100 {
		m.Put(fmt.Sprint(i), "value")
	}
	for i := range 100 {
		if err := m.Apply(storetest.Write(events.Record{Key: fmt.Append(nil, i)})); err != nil {
			t.Fatal(err)
		}
	}
	writeUntilSize(t, d, 4096, func(int) {
		if err := m.Apply(storetest.Write(events.Record{Key: []byte("last"), Version: m.Clock.Next()})); err != nil {
			t.Fatal(err)
		}
	})
}

// Without a call of Forget, a tombstone survives merges and restarts.
func TestMerge_KeepsTombstones(t *testing.T) {
	m := newModel(t, 2)
	want := m.Delete("gone")
	for i := range 2000 {
		m.Put("other", fmt.Sprint(i))
		m.Advance(time.Minute)
	}
	m.Want(want)
	if err := m.journal.Close(); err != nil {
		t.Fatal(err)
	}
	m.open()
	m.Want(want)
}

// pausingFS blocks the first merge at one step, "create" or "rename", until resume is closed.
type pausingFS struct {
	*storetest.Disk
	op     string
	paused chan struct{}
	resume chan struct{}
	once   *sync.Once
}

func newPausingFS(op string) pausingFS {
	return pausingFS{storetest.NewDisk(), op, make(chan struct{}), make(chan struct{}), new(sync.Once)}
}

func (p pausingFS) step(op, name string) {
	if op == p.op && strings.HasSuffix(name, ".jsonl.new") {
		p.once.Do(func() { close(p.paused); <-p.resume })
	}
}

func (p pausingFS) Create(name string) (store.File, error) {
	p.step("create", name)
	return p.Disk.Create(name)
}

func (p pausingFS) Rename(from, to string) error {
	p.step("rename", from)
	return p.Disk.Rename(from, to)
}

// await calls each until the merge is paused.
func (p pausingFS) await(each func()) {
	for {
		select {
		case <-p.paused:
			return
		default:
			each()
		}
	}
}

// A merge leaves a damaged segment unchanged, whether the damaged line is live or dead, and Check reports the damage.
func TestMerge_RefusesDamage(t *testing.T) {
	for name, key := range map[string]string{"live": "stays", "dead": "again"} {
		t.Run(name, func(t *testing.T) {
			fs := newPausingFS("create")
			o := store.Options{Owner: owner, Sealed: 4096, FS: fs}
			j := open(t, "data", o)
			h := storetest.NewHarness(t, j)
			put := func(key string) { // not first in its batch, so a merge copies the line verbatim
				first := storetest.Write(events.Record{Key: []byte("first"), Version: h.Clock.Next()})
				if err := h.Apply(first, storetest.Write(events.Record{Key: []byte(key), Version: h.Clock.Next()})); err != nil {
					t.Fatal(err)
				}
			}
			put("stays")
			fs.await(func() { put("again") })
			content := fs.Content(firstSegment)
			at := bytes.Index(content, []byte(key))
			content[at+20] ^= 1
			fs.SetContent(firstSegment, content)
			close(fs.resume)
			for range 200 {
				put("again")
			}
			mustClose(t, j)
			report, err := store.Check("data", o)
			if err != nil || len(report.Damage) != 1 || report.Damage[0].File != "00000001.jsonl" ||
				report.Damage[0].Offset != int64(bytes.LastIndexByte(content[:at], '\n')+1) {
				t.Fatalf("Check = %+v, %v; want damage at the flipped line", report, err)
			}
		})
	}
}

// A merge preserves lines with and without a synced offset, binary keys and values, escapes, tombstones and drops.
// Lines that need no change are copied verbatim.
func TestMerge_EveryKindOfLine(t *testing.T) {
	d := storetest.NewDisk()
	m := newModelOn(t, d, 4096)
	write := func(r events.Record) events.Record {
		r.Version = m.Clock.Next()
		return r
	}
	want := []events.Record{
		write(events.Record{Key: []byte("text"), Value: []byte("plain")}),
		write(events.Record{Key: []byte("a \"quoted\" key\n"), Value: []byte("\\ and \t")}),
		write(events.Record{Key: []byte{0xff, 0}, Value: []byte{1, 2, 3}}),
		write(events.Record{Key: []byte("an offset?"), Value: []byte(`,"synced":7`)}),
		write(events.Record{Key: []byte("empty")}),
		write(events.Record{Key: []byte("with time"), Value: []byte("v"), Expires: m.Now().Add(time.Hour).UnixMilli()}),
		write(events.Record{Key: []byte("deleted"), Deleted: true}),
		write(events.Record{Key: []byte("brought anew"), Value: []byte("v"), Written: m.Clock.Next()}),
	}
	for _, r := range want[:2] { // each is the first of its batch, so it has a synced offset
		if err := m.Apply(storetest.Write(r)); err != nil {
			t.Fatal(err)
		}
	}
	var changes []events.Change
	for _, r := range want[2:] {
		changes = append(changes, storetest.Write(r))
	}
	m.Put("dropped", "v")
	changes = append(changes, storetest.Write(events.Record{Key: []byte("dropped")}))
	if err := m.Apply(changes...); err != nil {
		t.Fatal(err)
	}
	lines := slices.Collect(bytes.Lines(d.Content(firstSegment)))
	for i := 0; !bytes.HasPrefix(d.Content(firstSegment), []byte(`{"segment":1,`)); i++ {
		m.Put("again", fmt.Sprint(i))
		if i > 100_000 {
			t.Fatal("no merge happened")
		}
	}
	merged := d.Content(firstSegment)
	for _, line := range lines[4:8] {
		if !bytes.Contains(merged, line) {
			t.Errorf("the merged segment lacks %s", line)
		}
	}
	if bytes.Contains(merged, []byte(`,"synced":`)) {
		t.Error("the merged segment still has a synced offset")
	}
	for range 2 {
		for _, r := range want {
			m.Want(r)
		}
		m.WantUnknown("dropped")
		if err := m.journal.Close(); err != nil {
			t.Fatal(err)
		}
		m.open()
	}
}

// Writes made after a merge has copied a key's line, but before it commits, take precedence: when read from disk, after
// more merges, and after a restart.
func TestMerge_ConcurrentWritesWin(t *testing.T) {
	fs := newPausingFS("rename")
	o := store.Options{Owner: owner, Sealed: 4096, FS: fs, Memory: 1}
	j := open(t, "data", o)
	h := storetest.NewHarness(t, j)
	var want []events.Record
	for i := range 10 {
		want = append(want, h.Put(fmt.Sprint("key ", i), "before"))
	}
	again := func() { want[9] = h.Put("key 9", "again and again") }
	fs.await(again)
	want[0] = h.Put("key 0", "after")
	want[1] = h.Delete("key 1")
	if err := h.Apply(storetest.Write(events.Record{Key: []byte("key 2")})); err != nil {
		t.Fatal(err)
	}
	close(fs.resume)
	check := func() {
		t.Helper()
		for _, r := range slices.Delete(slices.Clone(want), 2, 3) {
			h.Want(r)
		}
		h.WantUnknown("key 2")
	}
	check()
	for range 500 {
		again()
	}
	check()
	mustClose(t, j)
	h.Store = open(t, "data", o)
	check()
}

// openForgetting opens a journal for h that may forget all sufficiently old tombstones.
func openForgetting(t *testing.T, h *storetest.Harness, o store.Options) *store.Journal {
	t.Helper()
	j, err := store.Open("data", o)
	if err != nil {
		t.Fatal(err)
	}
	j.Forget(events.LastAt(time.UnixMilli(1<<48 - 1)))
	h.Store = j
	return j
}

// Short-lived keys are put and deleted next to many permanent ones, whose segments are never worth merging. The
// tombstones are removed anyway, and no deleted key returns after a restart.
func TestMerge_ShortLivedKeys(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	t.Run("beside short values", func(t *testing.T) { testChurn(t, 20_000, 100) })
	t.Run("beside long values", func(t *testing.T) { testChurn(t, 160, 100_000) })
}

// testChurn runs the test with stay permanent values of the given size.
func testChurn(t *testing.T, stay, size int) {
	const churned = 100_000
	d := storetest.NewDisk()
	h := storetest.NewHarness(t, nil)
	o := store.Options{Owner: owner, FS: d, Now: h.Now, KeepDeleted: time.Minute}
	j := openForgetting(t, h, o)
	value := bytes.Repeat([]byte("v"), 100)
	var changes []events.Change
	write := func(r events.Record) {
		r.Version = h.Clock.Next()
		if changes = append(changes, storetest.Write(r)); len(changes) < 1000 {
			return
		}
		if err := h.Apply(changes...); err != nil {
			t.Fatal(err)
		}
		changes = nil
	}
	for i := range stay {
		write(events.Record{Key: fmt.Appendf(nil, "stay:%06d", i), Value: bytes.Repeat([]byte("v"), size)})
	}
	peak, live := int64(0), int64(stay*(size+lineBytes-100))
	for i := range churned {
		write(events.Record{Key: fmt.Appendf(nil, "goes:%06d", i), Value: value})
		write(events.Record{Key: fmt.Appendf(nil, "goes:%06d", i), Deleted: true})
		if i%1000 != 0 {
			continue
		}
		h.Advance(10 * time.Second)
		peak = max(peak, d.Size())
		if i%(churned/4) == 0 {
			if err := j.Close(); err != nil {
				t.Fatal(err)
			}
			j = openForgetting(t, h, o)
		}
	}
	if peak > live*4 { // writes are not throttled while the merger is busy
		t.Errorf("the directory peaked at %d bytes for %d live bytes, want at most 4 times that", peak, live)
	}
	t.Logf("peak size: %.2f times the live data", float64(peak)/float64(live))
	writeUntilSize(t, d, live*2+4<<20, func(int) { h.Put("stay:000000", "v") })
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	j = openForgetting(t, h, o)
	defer j.Close()
	if s := j.Stats(); s.Keys != stay {
		t.Errorf("%d keys, want %d", s.Keys, stay)
	}
}

// Without a call of Forget, a merge replaces an expired record by a tombstone, which frees its value.
func TestMerge_RemovesExpiredValues(t *testing.T) {
	const count, size = 100, 2000
	d := storetest.NewDisk()
	m := newModelOn(t, d, 4096)
	for i := range count {
		m.PutUntil(fmt.Sprint(i), strings.Repeat("v", size), time.Minute)
	}
	m.Advance(time.Hour)
	writeUntilSize(t, d, count*size/4, func(i int) { m.Put("last", fmt.Sprint(i)) })
	got, err := m.journal.Get([]byte("7"))
	if err != nil || !got.Deleted {
		t.Errorf("got %v, %v, want a tombstone", got, err)
	}
}

// A tombstone is kept as long as an older segment contains the record that it hides. Here those segments are never
// worth merging, while the tombstones' segments are.
func TestMerge_OldRecordsStayHidden(t *testing.T) {
	d := storetest.NewDisk()
	h := storetest.NewHarness(t, nil)
	var merges atomic.Int64
	o := store.Options{Owner: owner, FS: d, Now: h.Now, KeepDeleted: time.Minute, Sealed: 4096, Notify: func(e events.Event) {
		if e.Type == events.EventMerge {
			merges.Add(1)
		}
	}}
	j := openForgetting(t, h, o)
	const stay = 1000
	for i := range stay {
		h.Put(fmt.Sprint("stay:", i), strings.Repeat("v", 100))
	}
	for i := 0; i < stay; i += 20 {
		h.Delete(fmt.Sprint("stay:", i))
	}
	for round := range needs.Many(20) {
		h.Advance(2 * time.Minute)
		// Causes merges of the tombstones' segments.
		for i, until := 0, merges.Load()+5; i < 200 || merges.Load() < until; i++ {
			key := fmt.Sprint("goes:", round, i)
			h.Put(key, strings.Repeat("v", 100))
			h.Delete(key)
			if i > 100_000 {
				t.Fatal("no merge happened")
			}
		}
		o.FS = d.Killed()
		d = o.FS.(*storetest.Disk)
		j.Close() // its disk is already powered off
		j = openForgetting(t, h, o)
		if s := j.Stats(); s.Keys != stay-stay/20 {
			t.Fatalf("round %d: %d keys, want %d", round, s.Keys, stay-stay/20)
		}
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
}
