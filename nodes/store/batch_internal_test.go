package store

import (
	"testing"

	"dht/events"
)

// Keys with the same hash do not see or hide each other's writes in a batch, also after some of those are undone.
func TestBatch_SameHash(t *testing.T) {
	const hash = 7
	keys := []string{"a", "b", "a", "c", "b"} // the write at index i has the version i+1
	var b batch
	b.reset()
	for i, key := range keys {
		b.add(Entry{Record: events.Record{Key: []byte(key), Version: events.Version{byte(i + 1)}}, hash: hash})
	}

	for n := len(keys); n >= 0; n-- {
		b.undo(n)
		want := map[string]events.Version{}
		for i, key := range keys[:n] {
			want[key] = events.Version{byte(i + 1)}
		}
		for _, key := range []string{"a", "b", "c", "d"} {
			if r, ok := b.find([]byte(key), hash); r.Version != want[key] || ok != r.Known() {
				t.Errorf("after %v: %s has %v, %t; want %v", keys[:n], key, r.Version, ok, want[key])
			}
		}
	}
}
