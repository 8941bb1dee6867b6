package index

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store/segment"
)

// TestIndex applies random writes to an index and a map and compares them, with and without a memory limit.
func TestIndex(t *testing.T) {
	for _, limit := range []int64{0, 400_000} {
		t.Run(fmt.Sprint("limit=", limit), func(t *testing.T) { testIndex(t, limit) })
	}
}

func testIndex(t *testing.T, limit int64) {
	x := New(limit, 0)
	defer x.Close()
	r := rand.New(rand.NewPCG(1, uint64(limit)))
	want := map[string]events.Record{}
	var added Added // entries being sorted in while other keys change
	for step := range 60_000 {
		if step == 10_000 {
			x.Loaded()
		}
		switch r.IntN(300) {
		case 0:
			x.Sort(r.IntN(200))
		case 1:
			x.Take(&added, r.IntN(200))
			added.Arrange()
		case 2:
			x.SortIn(&added, r.IntN(200))
		}
		key := fmt.Appendf(nil, "%x", r.IntN(8000)*7919)
		if r.IntN(5) == 0 {
			x.Remove(key, x.Hash(key))
			delete(want, string(key))
			continue
		}
		rec := events.Record{Key: key, Version: events.Version{byte(step >> 8), byte(step)}, Deleted: r.IntN(6) == 0}
		if !rec.Deleted {
			rec.Value = bytes.Repeat([]byte{byte(step)}, r.IntN(200))
			rec.Expires = max(0, int64(r.IntN(2000)-1500))
			rec.Written = events.Version{0, byte(r.IntN(3))} // a third has none
		}
		if err := x.Set(&rec, x.Hash(key), 0, segment.Place{File: 1, Off: uint32(step), Size: 1}); err != nil {
			t.Fatal(err)
		}
		want[string(key)] = rec
	}
	x.SortIn(&added, added.Len())
	compare(t, x, want)
	now := time.UnixMilli(250)
	x.Expire(now, 1<<30)
	maps.DeleteFunc(want, func(_ string, r events.Record) bool { return !r.Live(now) })
	compareOrder(t, x, want)
	if used := x.arena.used + x.values.used; limit > 0 && (used > limit || used < limit*9/10) {
		t.Fatalf("%d bytes are in use, the limit is %d", used, limit)
	}
}

func compare(t *testing.T, x *Index, want map[string]events.Record) {
	count, absent := 0, 0
	x.table.each(func(Ref) { count++ })
	if count != len(want) {
		t.Fatalf("got %d entries, want %d", count, len(want))
	}
	for key, w := range want {
		r := x.Find([]byte(key), x.Hash([]byte(key)))
		if r == 0 {
			t.Fatalf("%s is not found", key)
		}
		got := x.Record([]byte(key), r)
		if !x.entry(r).inMemory() {
			absent++
			got.Value = w.Value
		}
		if !bytes.Equal(got.Value, w.Value) || got.Version != w.Version || got.Written != w.Written ||
			got.Expires != w.Expires || got.Deleted != w.Deleted {
			t.Fatalf("%s: got %v, want %v", key, got, w)
		}
	}
	if limited := x.limit > 0; limited != (absent > 0) {
		t.Fatalf("%d values are not in memory, want some only if there is a limit", absent)
	}
}

func compareOrder(t *testing.T, x *Index, want map[string]events.Record) {
	x.Sort(len(x.order.added))
	var keys []events.KeyInfo
	page := Page{At: []byte{}}
	for page.At != nil {
		keys, page = x.Keys(keys, nil, page.At, 1<<30, nil, func(segment.Place) bool { return true })
	}
	more := page.More
	if x.counts.Keys != len(want) || len(keys) != len(want) || more {
		t.Fatalf("got %d keys, counted %d, want %d", len(keys), x.counts.Keys, len(want))
	}
	for i, key := range slices.Sorted(maps.Keys(want)) {
		if string(keys[i].Key) != key {
			t.Fatalf("key %d is %s, want %s", i, keys[i].Key, key)
		}
	}
}

// A size class is large enough, wastes little, and has a single size.
func TestClassOf(t *testing.T) {
	sizes := map[int]int{}
	for n := 1; n <= maxPiece; n++ {
		class, size := classOf(n)
		if size < n || size%unit != 0 || class >= classes || size-n >= max(unit, n/7) {
			t.Fatalf("classOf(%d) = class %d of %d bytes, which is not a close fit", n, class, size)
		}
		if before, ok := sizes[class]; ok && before != size {
			t.Fatalf("class %d has two sizes, %d and %d bytes", class, before, size)
		}
		sizes[class] = size
	}
}

// Replay keeps the right line of a key, in whatever order the lines come.
func TestReplay(t *testing.T) {
	v := func(n byte) events.Version { return events.Version{n} }
	rec := func(n byte, value string) segment.Line {
		return segment.Line{Record: events.Record{Key: []byte("k"), Version: v(n), Value: []byte(value)}}
	}
	drop := func(n byte) segment.Line {
		return segment.Line{Kind: segment.KindDrop, Record: events.Record{Key: []byte("k"), Version: v(n)}}
	}
	for _, c := range []struct {
		name  string
		lines []segment.Line
		want  string // "" for unknown
	}{
		{"newest first", []segment.Line{rec(2, "two"), rec(1, "one")}, "two"},
		{"newest last", []segment.Line{rec(1, "one"), rec(2, "two")}, "two"},
		{"the last of equal versions wins", []segment.Line{rec(1, "one"), rec(1, "same")}, "same"},
		{"dropped", []segment.Line{rec(1, "one"), drop(1)}, ""},
		{"dropped before a newer one", []segment.Line{rec(2, "two"), drop(1)}, "two"},
		{"back after a drop", []segment.Line{rec(2, "two"), drop(2), rec(1, "one")}, "one"},
	} {
		x := New(0, 0)
		for i := range c.lines {
			if err := x.Replay(&c.lines[i], segment.Place{File: 1, Off: uint32(i)}); err != nil {
				t.Fatal(err)
			}
		}
		got := ""
		if r := x.Find([]byte("k"), x.Hash([]byte("k"))); r != 0 {
			got = string(x.Record([]byte("k"), r).Value)
		}
		if x.Close(); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// Putting and dropping keys without ever listing does not grow the set of unsorted entries without limit.
func TestIndex_ChurnKeepsUnsortedEntriesBounded(t *testing.T) {
	x := New(0, 0)
	defer x.Close()
	x.Loaded()
	want, peak := map[string]events.Record{}, 0
	for i := range 3 * maxStale {
		r := events.Record{Key: fmt.Appendf(nil, "key %d", i%1000), Version: events.Version{1}}
		if err := x.Set(&r, x.Hash(r.Key), 0, segment.Place{File: 1, Off: uint32(i), Size: 1}); err != nil {
			t.Fatal(err)
		}
		if i%1000 == 7 {
			want[string(r.Key)] = r
			continue
		}
		x.Remove(r.Key, x.Hash(r.Key))
		peak = max(peak, len(x.order.added))
	}
	if peak > maxStale+10 {
		t.Fatalf("%d entries are unsorted, want about maxStale at most", peak)
	}
	compareOrder(t, x, want)
}

// TestIndex_Bytes limits and itemizes the memory for a key of 16 bytes with a value of 100. redis-server 7.0 needs 208
// bytes.
func TestIndex_Bytes(t *testing.T) {
	needs.Speed(t)
	const keys, maxBytes = 200_000, 170
	x := New(0, 0)
	defer x.Close()
	x.Loaded()
	value := make([]byte, 100)
	for i := range keys {
		r := events.Record{Key: fmt.Appendf(nil, "%016x", uint64(i)*0x9e3779b97f4a7c15), Version: events.Version{1}, Value: value}
		if err := x.Set(&r, x.Hash(r.Key), 0, segment.Place{File: 1, Off: uint32(i), Size: 1}); err != nil {
			t.Fatal(err)
		}
	}
	slots, runs, added := 0, 0, 4*cap(x.order.added)
	x.Sort(keys)
	for i := range x.table.parts {
		slots += len(x.table.parts[i].slots)
	}
	for _, run := range x.order.runs {
		runs += 4 * cap(run)
	}
	sum := int(x.arena.used+x.values.used) + slots + max(runs, added)
	t.Logf("bytes per key: entry %d, value %d, table %d, order %d (%d while unsorted)",
		x.arena.used/keys, x.values.used/keys, slots/keys, runs/keys, added/keys)
	if sum > maxBytes*keys {
		t.Fatalf("got %d bytes per key, want at most %d", sum/keys, maxBytes)
	}
}

// The index can hold the longest key and value, and the position of their line.
func TestIndex_Longest(t *testing.T) {
	x := New(0, 0)
	defer x.Close()
	key := bytes.Repeat([]byte{1}, events.MaxKey)
	r := events.Record{Key: key, Version: events.Version{1}, Value: make([]byte, events.MaxValue)}
	at := segment.Place{File: 1<<32 - 1, Off: 1<<32 - 1, Size: 6*(events.MaxKey+events.MaxValue) + 200}
	if err := x.Set(&r, x.Hash(key), 0, at); err != nil {
		t.Fatal(err)
	}
	ref := x.find(t, string(key))
	if size := x.ValueSize(ref); size != events.MaxValue || x.PlaceOf(ref) != at || x.StateOf(ref) != Live {
		t.Fatalf("%d bytes at %v, want %d at %v", size, x.PlaceOf(ref), events.MaxValue, at)
	}
}

// A slot holds only part of a hash, so FindAll must tell colliding keys apart by comparing them.
func TestIndex_FindAllWithCollidingHashes(t *testing.T) {
	x := New(0, 0)
	defer x.Close()
	x.Loaded()
	const hash = 7
	keys := [][]byte{[]byte("a"), []byte("b"), []byte("c"), []byte("unknown")}
	var want []Ref
	for i, key := range keys[:3] {
		r := events.Record{Key: key, Version: events.Version{1}}
		if err := x.Set(&r, hash, 0, segment.Place{File: 1, Off: uint32(i), Size: 1}); err != nil {
			t.Fatal(err)
		}
		want = append(want, x.Find(key, hash))
	}
	got := x.FindAll([]uint64{hash, hash, hash, hash}, nil, func(i int) []byte { return keys[i] })
	if want = append(want, 0); !slices.Equal(got, want) || want[0] == want[1] {
		t.Errorf("found %v, want %v", got, want)
	}
}

// When the system refuses memory, a new key fails without a trace, a value stays on disk, and acquired entries can
// still be used.
func TestIndex_NoMemory(t *testing.T) {
	x := New(0, 0)
	defer x.Close()
	x.Loaded()
	refused := errors.New("cannot allocate memory")
	x.values.newPage = func() ([]byte, error) { return nil, refused }
	put := func(i int) error {
		r := events.Record{Key: fmt.Appendf(nil, "%08d", i), Version: events.Version{1}, Value: []byte("v")}
		return x.Set(&r, x.Hash(r.Key), 0, segment.Place{File: 1, Off: uint32(i), Size: 1})
	}
	if err := put(0); err != nil {
		t.Fatal(err)
	}
	if r := x.find(t, "00000000"); x.InMemory(r) || x.ValueSize(r) != 1 {
		t.Error("InMemory or ValueSize is wrong for a value that got no memory")
	}
	x.arena.newPage = x.values.newPage
	n := 1
	for ; x.Acquire(8); n++ {
	}
	if err := x.Grow(8); !errors.Is(err, ErrFull) || !errors.Is(err, refused) {
		t.Errorf("grow: got %v, want %v", err, refused)
	}
	for i := 1; i < n; i++ {
		if err := put(i); err != nil {
			t.Fatalf("key %d of %d was acquired: %v", i, n, err)
		}
	}
	if err := put(n); !errors.Is(err, ErrFull) || x.Stats().Keys != n {
		t.Errorf("one key too many: got %v and %d keys, want ErrFull and %d", err, x.Stats().Keys, n)
	}
	x.ReleaseAcquired()
	x.Remove([]byte("00000000"), x.Hash([]byte("00000000")))
	if !x.Acquire(8) || x.Acquire(8) {
		t.Error("removing a key did not free exactly one entry")
	}
	if err := put(n); err != nil {
		t.Error(err)
	}
}

func (x *Index) find(t *testing.T, key string) Ref {
	t.Helper()
	r := x.Find([]byte(key), x.Hash([]byte(key)))
	if r == 0 {
		t.Fatalf("%s is not found", key)
	}
	return r
}
