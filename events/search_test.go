package events_test

import (
	"slices"
	"testing"

	"dht/events"
)

// A search never skips a key that has the exact text, on which KEYS relies.
func FuzzSearch(f *testing.F) {
	f.Add([]byte("a/"), []byte("Küche"), []byte("/1"))
	f.Add([]byte("\xc3"), []byte("X"), []byte("\xa4"))
	f.Add([]byte("\xc3"), []byte("\xa4"), []byte(""))
	f.Fuzz(func(t *testing.T, before, text, after []byte) {
		if key := slices.Concat(before, text, after); !events.NewSearch(text).Matches(key) {
			t.Errorf("%q is not found in %q", text, key)
		}
	})
}

func TestSearch(t *testing.T) {
	for text, keys := range map[string]map[string]bool{
		"aZ":    {"-Az-": true, "ä/AZ": true, "a-z": false, "\x81z": false},
		"küche": {"KÜCHE": true, "kuche": false},
		"`{":    {"@[": false},
		"A\xff": {"-A\xff": true, "-a\xff": false, "A\xfe": false},
	} {
		search := events.NewSearch([]byte(text))
		for key, want := range keys {
			if got := search.Matches([]byte(key)); got != want {
				t.Errorf("%q in %q: got %t", text, key, got)
			}
		}
	}
}
