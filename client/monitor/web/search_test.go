package web

import (
	"fmt"
	"slices"
	"testing"

	"dht/client"
)

// Without a time budget, each page examines one batch, and may be empty.
func TestSearch_Pages(t *testing.T) {
	s := &sortedKeys{keys: []string{"a/Küche", "b/küche/1", "b/\xfe", "b/\xff"}}
	for i := range 3 * maxPage {
		s.keys = append(s.keys, fmt.Sprintf("m/%04d", i))
	}
	s.keys = append(s.keys, "z/KÜCHE")
	for text, want := range map[string][]string{
		"Küche": {"a/Küche", "b/küche/1", "z/KÜCHE"},
		"\xff":  {"b/\xff"},
		"none":  nil,
	} {
		var got []string
		l := client.Listing{Limit: 1}
		for more := true; more; {
			s.fetched = 0
			page, next, err := search{text: []byte(text), fetch: s.page}.page(t.Context(), l)
			if err != nil || len(page.Keys) > l.Limit || len(page.Faults) != 1 || s.fetched > maxPage {
				t.Fatalf("%q after %q: fetched %d keys for %+v, %v", text, l.After, s.fetched, page, err)
			}
			for _, k := range page.Keys {
				got = append(got, string(k.Key))
			}
			l.After = next
			more = page.More
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
