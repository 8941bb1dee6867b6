package index

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"testing"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store/segment"
)

func indexOf(t *testing.T, keys [][]byte) *Index {
	x := New(0, 0)
	t.Cleanup(func() { _ = x.Close() })
	x.Loaded()
	for _, key := range keys {
		r := events.Record{Key: key, Version: events.Version{1}}
		if err := x.Set(&r, x.Hash(key), 0, segment.Place{File: 1, Size: 1}); err != nil {
			t.Fatal(err)
		}
	}
	x.Sort(len(keys))
	return x
}

// scanAll lists the keys with prefix page by page. It checks that they are the wanted ones, in order, and returns the
// average number of entries that a page has examined.
func scanAll(t *testing.T, x *Index, prefix string, limit, want int) (examined int) {
	t.Helper()
	var all []events.KeyInfo
	pages := 0
	for from, more := uint32(1), true; more; pages++ {
		h := HashPage{Prefix: []byte(prefix), From: from, Limit: limit}
		h.Visible = func(segment.Place) bool { return true }
		if prefix != "" && h.IsRare(x) {
			for p := h.StepByKey(x, nil); p.At != nil; p = h.StepByKey(x, p.At) {
			}
		} else {
			for h.Step(x) {
			}
		}
		var keys []events.KeyInfo
		keys, more = h.Keys()
		if all, examined = append(all, keys...), examined+h.Examined; more {
			from = events.ScanPlace(keys[len(keys)-1].Key) + 1
		}
	}
	isOrdered := slices.IsSortedFunc(all, func(a, b events.KeyInfo) int { return 2*compareScan(a.Key, b.Key) - 1 })
	if len(all) != want || !isOrdered {
		t.Errorf("prefix %q: got %d keys, want %d; each once and in order: %t", prefix, len(all), want, isOrdered)
	}
	return examined / pages
}

func TestHashPage_CostDependsOnTheLimit(t *testing.T) {
	for _, n := range []int{0, 7, 5000, needs.Many(300_000)} {
		var keys [][]byte
		for i := range n {
			keys = append(keys, fmt.Appendf(nil, "%c:%d", "ab"[i%2], i))
		}
		for i := range 50 {
			keys = append(keys, fmt.Appendf(nil, "rare:%d", i))
		}
		x := indexOf(t, keys)
		for _, c := range []struct {
			prefix                   string
			limit, want, maxExamined int
		}{
			{"", 10, n + 50, 30}, {"", 1000, n + 50, 2000}, {"b:", 10, n / 2, 60},
			{"rare:", 10, 50, 50}, {"rare:", 1, 50, 50}, {"none", 10, 0, 0},
		} {
			if got := scanAll(t, x, c.prefix, c.limit, c.want); got > c.maxExamined {
				t.Errorf("%d keys: a page of %d with prefix %q examines %d entries, want at most %d",
					n, c.limit, c.prefix, got, c.maxExamined)
			}
		}
	}
}

// Keys that crowd into one end of a part do not make probes long, and are still scanned. The part is ordered again once
// the keys are spread evenly, as when they arrive in the order of a scan.
func TestTable_CollidingKeys(t *testing.T) {
	needs.Speed(t)
	const n = 6 * maxProbe
	var keys [][]byte
	for key := []byte("key-0000"); len(keys) < n; {
		for i := len(key) - 1; ; i-- { // count in base 256
			if key[i]++; key[i] != 0 {
				break
			}
		}
		if events.ScanPlace(key) <= math.MaxUint32>>tableBits {
			keys = append(keys, slices.Clone(key))
		}
	}
	slices.SortFunc(keys, compareScan)
	for _, some := range [][][]byte{keys[:n*2/3], keys} {
		x := indexOf(t, some)
		p := &x.table.parts[0]
		if len(some) == n {
			x.table.tryOrder(&x.arena, p) // as the next growth does
		}
		if p.shuffled != (len(some) < n) {
			t.Errorf("with %d of %d keys the part is shuffled: %t", len(some), n, p.shuffled)
		}
		for i := range p.size {
			if s := p.at(i); s != 0 && p.distance(p.home(s.tag()), i) > maxProbe {
				t.Fatalf("with %d keys a probe passes %d slots", len(some), p.distance(p.home(s.tag()), i))
			}
		}
		scanAll(t, x, "", 100, len(some))
		for _, key := range some {
			if x.Remove(key, x.Hash(key)); x.Find(key, x.Hash(key)) != 0 {
				t.Fatalf("%q is still found after Remove", key)
			}
		}
		if p.count != 0 {
			t.Errorf("%d keys remain after removing all", p.count)
		}
	}
}

// A part that was shuffled becomes ordered again as it grows, so that pages of a scan need not read all of it for ever.
func TestTable_GrowthRestoresTheOrder(t *testing.T) {
	x := indexOf(t, nil)
	p := &x.table.parts[0]
	tried := 0
	addToPart := func() {
		var key []byte
		for key == nil || events.ScanPlace(key) > math.MaxUint32>>tableBits {
			tried++
			key = strconv.AppendInt(key[:0], int64(tried), 10)
		}
		r := events.Record{Key: key, Version: events.Version{1}}
		if err := x.Set(&r, x.Hash(key), 0, segment.Place{File: 1, Size: 1}); err != nil {
			t.Fatal(err)
		}
	}

	addToPart()
	x.table.shuffle(&x.arena, p)
	for size := p.size; p.size == size; {
		addToPart()
	}

	if p.shuffled {
		t.Error("the part is still shuffled")
	}
	x.Sort(p.count)
	scanAll(t, x, "", 3, p.count)
}

// compareScan orders keys as scans do.
func compareScan(a, b []byte) int {
	return cmp.Or(cmp.Compare(events.ScanPlace(a), events.ScanPlace(b)), bytes.Compare(a, b))
}
