package index

import (
	"bytes"
	"fmt"
	"testing"

	"dht/events"
	"dht/nodes/store/segment"
)

// mapped returns the size of the pages that a holds.
func (a *valueArena) mapped() (n int) {
	for _, page := range a.pages {
		n += len(page)
	}
	return n
}

func (x *Index) put(t *testing.T, key string, value []byte) {
	t.Helper()
	r := events.Record{Key: []byte(key), Version: events.Version{1}, Value: value}
	if err := x.Set(&r, x.Hash(r.Key), 0, segment.Place{File: 1, Size: 1}); err != nil {
		t.Fatal(err)
	}
}

// Each round uses another size class, and leaves a few values scattered over its pages.
func TestIndex_ReturnsTheMemoryOfValues(t *testing.T) {
	const limit, keepEvery = 8 << 20, 100
	x := New(limit, 0)
	defer x.Close()
	x.Loaded()

	kept := map[string][]byte{}
	for round, size := range []int{4000, 3450, 2950, 2450} {
		count := limit * 3 / 4 / size
		for i := range count {
			x.put(t, fmt.Sprint(size, "/", i), bytes.Repeat([]byte{byte(i)}, size))
		}
		for i := range count {
			key := fmt.Append(nil, size, "/", i)
			if i%keepEvery == 0 {
				kept[string(key)] = bytes.Repeat([]byte{byte(i)}, size)
			} else {
				x.Remove(key, x.Hash(key))
			}
		}

		if got, want := x.values.mapped(), (round+1)*pageSize; got > want {
			t.Fatalf("after values of %d bytes, their pages take %d bytes, want at most %d", size, got, want)
		}
	}

	for key, want := range kept {
		if got := x.Record([]byte(key), x.find(t, key)).Value; !bytes.Equal(got, want) {
			t.Errorf("the value of %s has changed", key)
		}
	}
}

func TestIndex_KeysDisplaceValues(t *testing.T) {
	const limit = 100_000
	x := New(limit, 0)
	defer x.Close()
	x.Loaded()

	for i := range 100 {
		x.put(t, fmt.Sprint("value/", i), make([]byte, 1000))
	}
	for i := range 1000 {
		x.put(t, fmt.Sprint("empty/", i), nil)
	}
	if used := x.arena.used + x.values.used; used > limit {
		t.Errorf("%d bytes are in use, the limit is %d", used, limit)
	}
}
