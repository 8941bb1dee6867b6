package web

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"
	"testing"

	"dht/client"
	"dht/events"
)

// sortedKeys stands in for a cluster, and counts the keys that are fetched from it.
type sortedKeys struct {
	keys    []string
	fetched int
}

func (s *sortedKeys) page(_ context.Context, l client.Listing) (p client.Page, _ error) {
	p.Faults = []client.Fault{{Node: "mac", Err: events.ErrOwnerOffline}}
	from := max(sort.SearchStrings(s.keys, string(l.After)+"\x00"), sort.SearchStrings(s.keys, string(l.Prefix)))
	for _, key := range s.keys[from:] {
		if !strings.HasPrefix(key, string(l.Prefix)) {
			break
		}
		if p.More = len(p.Keys) == l.Limit; p.More {
			break
		}
		p.Keys = append(p.Keys, client.Key{Key: []byte(key)})
		s.fetched++
	}
	return p, nil
}

// level lists a level page by page, and marks its subtrees with a final "*".
func (s *sortedKeys) level(t *testing.T, prefix, delimiters string, limit int) (entries []string) {
	t.Helper()
	l := client.Listing{Prefix: []byte(prefix), Limit: limit}
	for more := true; more; {
		page, subtrees, err := tree{l.Prefix, strings.Fields(delimiters), s.page}.page(t.Context(), l)
		if err != nil || len(page.Keys)+len(subtrees) > limit || len(page.Faults) != 1 {
			t.Fatalf("after %q: %+v, %q, %v", l.After, page, subtrees, err)
		}
		for _, subtree := range subtrees {
			entries, l.After = append(entries, string(subtree)+"*"), subtree
		}
		for _, k := range page.Keys {
			if entries = append(entries, string(k.Key)); bytes.Compare(k.Key, l.After) > 0 {
				l.After = k.Key
			}
		}
		more = page.More
	}
	slices.Sort(entries)
	return entries
}

func TestTree_Levels(t *testing.T) {
	greatest := "a/" + strings.Repeat("\xff", events.MaxKey-2)
	s := &sortedKeys{keys: []string{"/", "/x", "a", "a/", "a//b", "a/1", "a/b/c", greatest, "a0", "b::1", "b::2", "c/1"}}
	for _, tt := range []struct {
		prefix, delimiter string
		want              []string
	}{
		{"", "/", []string{"/*", "a", "a/*", "a0", "b::1", "b::2", "c/*"}},
		{"a", "/", []string{"a", "a/*", "a0"}},
		{"a/", "/", []string{"a/", "a//*", "a/1", "a/b/*", greatest}},
		{"b", "::", []string{"b::*"}},
		{"none", "/", nil},
	} {
		for _, limit := range []int{1, 2, 3, 100} {
			if got := s.level(t, tt.prefix, tt.delimiter, limit); !slices.Equal(got, tt.want) {
				t.Errorf("prefix %q, limit %d: %.20q, want %.20q", tt.prefix, limit, got, tt.want)
			}
		}
	}
}

func TestTree_FoldsAtFirstDelimiter(t *testing.T) {
	s := &sortedKeys{keys: []string{"a", "a/b:1", "a/b:2", "a:b/1", "a:c"}}
	for prefix, want := range map[string][]string{
		"":   {"a", "a/*", "a:*"},
		"a/": {"a/b:*"},
		"a:": {"a:b/*", "a:c"},
	} {
		for _, delimiters := range []string{"/ :", ": /"} {
			if got := s.level(t, prefix, delimiters, 1); !slices.Equal(got, want) {
				t.Errorf("prefix %q, delimiters %q: %q, want %q", prefix, delimiters, got, want)
			}
		}
	}
}

func TestTree_SkipsSubtrees(t *testing.T) {
	s := &sortedKeys{}
	for i := range 100_000 {
		s.keys = append(s.keys, fmt.Sprintf("%02d/%04d", i/2000, i%2000))
	}
	if got := s.level(t, "", "/", defaultPage); len(got) != 50 || s.fetched > defaultPage+50*minBatch {
		t.Errorf("fetched %d keys for %d subtrees", s.fetched, len(got))
	}
}
