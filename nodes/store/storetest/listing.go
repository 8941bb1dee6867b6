package storetest

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
)

func testListPages(t *testing.T, h *Harness) {
	for i := range 100 {
		h.Put(fmt.Sprintf("b/%02d", i*37%100), "v")
	}
	h.Put("a", "v")
	h.Put("b", "v")
	h.Put("b0", "v")
	h.Put("c", "v")

	var after []byte
	for page := 0; ; page++ {
		keys, more, err := h.Store.List([]byte("b/"), after, 30)
		if err != nil {
			t.Fatal(err)
		}
		for i, k := range keys {
			if want := fmt.Sprintf("b/%02d", page*30+i); string(k.Key) != want || k.Bytes != 1 {
				t.Fatalf("page %d: got %s with %d bytes, want %s", page, k.Key, k.Bytes, want)
			}
		}
		if more != (page < 3) || len(keys) == 0 {
			t.Fatalf("page %d: %d keys, more %v", page, len(keys), more)
		}
		if !more {
			break
		}
		after = keys[len(keys)-1].Key
	}

	if keys, more, _ := h.Store.List([]byte("b/"), []byte("a"), 200); len(keys) != 100 || more {
		t.Fatalf("after a: got %d keys, more = %v; want 100 and false", len(keys), more)
	}
	if keys, more, _ := h.Store.List([]byte("b/"), []byte("c"), 200); len(keys) != 0 || more {
		t.Fatalf("after c: got %d keys, more = %v; want 0 and false", len(keys), more)
	}
	if keys, more, _ := h.Store.List(nil, nil, 0); len(keys) != 0 || !more {
		t.Fatalf("limit 0: got %d keys, more = %v; want 0 and true", len(keys), more)
	}
}

func testListLiveOnly(t *testing.T, h *Harness) {
	h.Put("a", "v")
	h.PutUntil("b", "v", time.Second)
	h.Put("c", "v")
	h.Delete("c")
	h.Put("d", "v")
	r := h.PutUntil("e", "vvv", 2*time.Second)
	keys, _, _ := h.Store.List([]byte("e"), nil, 1)
	if len(keys) != 1 || keys[0].Version != r.Version || keys[0].Expires != r.Expires || keys[0].Bytes != 3 {
		t.Fatalf("got %v, want the version, expiry and size of %v", keys, r)
	}
	for _, want := range []string{"a b d e", "a d e", "a d"} {
		if got := h.Keys(""); got != want {
			t.Fatalf("got keys %q, want %q", got, want)
		}
		h.Advance(time.Second)
	}
	h.Want(r)
}

// testScan checks that Scan returns exactly the stored records, without values.
func testScan(t *testing.T, h *Harness) {
	want := []events.Record{h.Put("live", "v"), h.PutUntil("expired", "v", time.Second), h.PutUntil("later", "v", time.Hour)}
	h.Put("deleted", "v")
	want = append(want, h.Delete("deleted"), h.Delete("never put"))
	h.Put("dropped", "v")
	h.Drop("dropped")
	h.Delete("dropped tombstone")
	h.Drop("dropped tombstone")
	h.Delete("again")
	want = append(want, h.Put("again", "v"))
	for range 2 {
		got, more, err := h.Store.Scan(nil, 1<<30)
		if err != nil || more {
			t.Fatalf("scan: more %v, %v", more, err)
		}
		wantScanned(t, got, want)
		// Expired records must still be scanned in the second pass. Stats is called for its side effect: it makes a
		// journal process the values that have expired.
		h.Advance(time.Minute)
		h.Store.Stats()
	}
}

func wantScanned(t *testing.T, got, want []events.Record) {
	t.Helper()
	slices.SortFunc(want, func(a, b events.Record) int { return bytes.Compare(a.Key, b.Key) })
	if len(got) != len(want) {
		t.Fatalf("%d records are scanned, want %d", len(got), len(want))
	}
	for i, w := range want {
		w.Value = nil
		if !Same(got[i], w) {
			t.Fatalf("record %d: got %v, want %v", i, got[i], w)
		}
	}
}

// testScanPages checks that paging returns each unchanged record once, despite writes between pages.
func testScanPages(t *testing.T, h *Harness) {
	const keys = 3000
	key := func(i int) []byte { return fmt.Appendf(nil, "%04d", i) }
	var want, got []events.Record
	for i := range keys {
		switch n := i * 7 % keys; n % 3 {
		case 0:
			want = append(want, events.Record{Key: key(n), Value: []byte("v")})
		case 1:
			want = append(want, events.Record{Key: key(n), Deleted: true})
		}
	}
	h.writeAll(want)

	var after []byte
	for page := 0; ; page++ {
		some, more, err := h.Store.Scan(after, 700)
		if err != nil || len(some) > 700 || more != (page < 2) {
			t.Fatalf("page %d: %d records, more %v, %v", page, len(some), more, err)
		}
		got = append(got, some...)
		if !more {
			break
		}
		after = some[len(some)-1].Key

		// These keys sort before the cursor, so the later pages must not return them.
		h.Put("0000a", "behind the place")
		h.Delete("0000b")
	}

	wantScanned(t, got, want)
	if some, more, err := h.Store.Scan(nil, 0); len(some) != 0 || !more || err != nil {
		t.Fatalf("limit 0: got %d records, more = %v, %v; want 0 and true", len(some), more, err)
	}
}

func testStatsExpiry(t *testing.T, h *Harness) {
	h.Put("a", "12345")
	h.PutUntil("b", "1234", time.Second)
	h.PutUntil("c", "123", time.Second)
	h.PutUntil("c", "123", time.Hour)
	want := []events.StoreStats{{Keys: 3, Expiring: 2, Bytes: 15}, {Keys: 2, Expiring: 1, Bytes: 10}}
	if got := h.Store.Stats(); got != want[0] {
		t.Fatalf("got %v, want %v", got, want[0])
	}
	h.Advance(time.Second)
	if got := h.Store.Stats(); got != want[1] {
		t.Fatalf("after a second: got %v, want %v", got, want[1])
	}
	h.PutUntil("b", "again", time.Second)
	h.Delete("c")
	if got, want := h.Store.Stats(), (events.StoreStats{Keys: 2, Expiring: 1, Bytes: 12}); got != want {
		t.Fatalf("put again: got %v, want %v", got, want)
	}
}

func testStatsOverwrites(t *testing.T, h *Harness) {
	for i := range 300 {
		key := fmt.Sprint(i % 10)
		value := fmt.Sprint(i % 7)
		switch i % 5 {
		case 0:
			h.PutUntil(key, value, time.Duration(i)*time.Millisecond)
		case 1:
			h.Delete(key)
		case 2:
			h.Drop(key)
		default:
			h.Put(key, value)
		}
		h.Advance(time.Millisecond)

		keys, _, err := h.Store.List(nil, nil, 100)
		var want events.StoreStats
		for _, k := range keys {
			want.Keys++
			if k.Expires != 0 {
				want.Expiring++
			}
			want.Bytes += int64(len(k.Key)) + k.Bytes
		}
		if got := h.Store.Stats(); got != want || err != nil {
			t.Fatalf("step %d: Stats() = %v, but the listing adds up to %v, %v", i, got, want, err)
		}
	}
}

// testSearch checks that Search follows the choices, and offers only live keys of the range.
func testSearch(t *testing.T, h *Harness) {
	for _, key := range []string{"a", "k/1", "k/2", "k/3", "k/4", "k/5", "k/6", "z"} {
		h.Put(key, "v")
	}
	h.Delete("k/3")

	for _, c := range []struct {
		choices map[string]events.Choice // the others are listed
		limit   int
		want    string
	}{
		{map[string]events.Choice{"k/4": events.SkipKey, "k/3": events.EndAtKey}, 9, "[k/2 k/5 k/6] false"},
		{map[string]events.Choice{"k/2": events.SkipKey, "k/5": events.EndAtKey}, 9, "[k/4] true"},
		{map[string]events.Choice{"k/4": events.SkipKey}, 2, "[k/2 k/5] true"},
	} {
		choose := func(key []byte) events.Choice { return c.choices[string(key)] }
		keys, more, err := h.Store.Search([]byte("k/"), []byte("k/1"), c.limit, choose)
		var names []string
		for _, k := range keys {
			names = append(names, string(k.Key))
		}
		if got := fmt.Sprint(names, more); got != c.want || err != nil {
			t.Errorf("%v: got %s, %v; want %s", c.choices, got, err, c.want)
		}
	}
}

// testListByHashFiltered checks that no match is lost between two pages, wherever they end.
func testListByHashFiltered(t *testing.T, h *Harness) {
	var records []events.Record
	var want []string
	for i := range 3000 {
		key := fmt.Sprintf("%c/%04d", "abbbbbbbbb"[i%10], i)
		records = append(records, events.Record{Key: []byte(key), Value: []byte("v")})
		if strings.Contains(key, "70") {
			want = append(want, key)
		}
	}
	h.writeAll(records)
	slices.Sort(want)
	matches := func(key []byte) bool { return bytes.Contains(key, []byte("70")) }

	for _, c := range []struct {
		prefix            string
		limit, maxSkipped int
	}{{"", 1, 1}, {"", 3, 50}, {"", 1000, 500}, {"", 1000, 5000}, {"a/", 100, 1}, {"b/", 2, 100}} {
		var got []string
		for from, more := uint32(1), true; more; {
			var page []events.KeyInfo
			var err error
			filter := events.Filter{Match: matches, MaxSkipped: c.maxSkipped}
			page, more, err = h.Store.ListByHash([]byte(c.prefix), from, c.limit, filter)
			if err != nil || more && len(page) == 0 {
				t.Fatalf("%+v: %d keys, more %v, %v", c, len(page), more, err)
			}

			others := 0
			for _, k := range page {
				from = events.ScanPlace(k.Key) + 1
				if matches(k.Key) {
					got = append(got, string(k.Key))
				} else {
					others++
				}
			}
			if others > 1 {
				t.Fatalf("%+v: a page has %d keys that do not match", c, others)
			}
		}

		slices.Sort(got)
		lacksPrefix := func(key string) bool { return !strings.HasPrefix(key, c.prefix) }
		if want := slices.DeleteFunc(slices.Clone(want), lacksPrefix); !slices.Equal(got, want) {
			t.Errorf("%+v: got %q, want %q", c, got, want)
		}
	}
}

// testListByHash checks that ListByHash returns each unchanged key once, despite writes between pages.
func testListByHash(t *testing.T, h *Harness) {
	const keys = 3000
	want := map[string]bool{}
	var records []events.Record
	for i := range keys {
		key := fmt.Sprintf("user:%04d", i)
		records = append(records, events.Record{Key: []byte(key), Value: []byte("v")})
		want[key] = true
	}
	h.writeAll(records)
	h.Put("another", "v")
	h.PutUntil("user:expires", "v", time.Second)
	h.Delete("user:0000")
	delete(want, "user:0000")
	h.Advance(time.Minute)

	// The place of a key is its hash, which is never 0. So 1 is the start of the listing.
	from := uint32(1)
	seen := map[string]bool{}
	for page := 0; ; page++ {
		some, more, err := h.Store.ListByHash([]byte("user:"), from, 100, events.Filter{})
		short := more && len(some) < 100
		// A page may exceed its limit of 100 to keep the keys of one hash together. Allow for a few such keys.
		if err != nil || short || len(some) > 105 {
			t.Fatalf("page %d: %d keys, more %v, %v", page, len(some), more, err)
		}
		for _, k := range some {
			if seen[string(k.Key)] || k.Bytes != 1 {
				t.Fatalf("page %d: %s with %d bytes is a duplicate or has the wrong size", page, k.Key, k.Bytes)
			}
			seen[string(k.Key)] = true
		}
		if !more {
			break
		}
		from = events.ScanPlace(some[len(some)-1].Key) + 1
		h.Put(fmt.Sprint("new ", page), "v")
		h.Delete(string(some[0].Key)) // a key that the scan has passed
	}

	for key := range want {
		if !seen[key] {
			t.Errorf("%s existed throughout the scan but was not listed", key)
		}
	}
	if len(seen) != len(want) {
		t.Errorf("%d keys are found, want %d", len(seen), len(want))
	}
}
