package keycmd

import (
	"maps"
	"strings"
	"testing"

	"dht/client"
	"dht/events"
)

func TestExtraFolder(t *testing.T) {
	for _, test := range []struct{ name, input, stored, want string }{
		{"dump of another prefix", "staging/A staging/B", "A C", "staging/"},
		{"of a nested prefix", "app/staging/A app/staging/B", "A", "app/staging/"},
		{"of several prefixes", "dev/B staging/A", "A", "staging/"},
		{"loaded before without --prune", "staging/A", "A staging/A", "staging/"},
		{"a key has moved", "B old/A", "A B", ""},
		{"new keys every day", "tue/A tue/B", "mon/A mon/B", ""},
		{"new flat keys", "B", "A", ""},
		{"same name in a deeper folder", "a/b/A a/c/B", "A", ""},
	} {
		l := loader{into: "prod/"}
		var keys [][]byte
		has := map[string]bool{}
		for name := range strings.FieldsSeq(test.input) {
			keys = append(keys, []byte(l.into+name))
			has[l.into+name] = true
		}
		before := listing{prefix: []byte(l.into), isComplete: true}
		for name := range strings.FieldsSeq(test.stored) {
			before.keys = append(before.keys, events.KeyInfo{Key: []byte(l.into + name)})
		}

		doomed := before.without(func(key string) bool { return has[key] })
		if got := string(l.extraFolder(keys, &before, doomed)); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestReadAhead_YieldsWhatExceedsTheLimit(t *testing.T) {
	want := map[string]string{"A": "1", "B": "2", "C": "3"}
	for limit, wantHead := range map[int]int{1: 1, maxLookahead: 3} {
		in, err := readAhead(client.Read(strings.NewReader("A=1\nB=2\nC=3\n"), client.ReadOptions{}), limit)
		defer in.stop()
		if err != nil || len(in.head) != wantHead || in.isWhole != (wantHead == len(want)) {
			t.Errorf("limit %d: read %d items, whole %v, error %v", limit, len(in.head), in.isWhole, err)
		}
		if got := collect(t, in.all); !maps.Equal(got, want) {
			t.Errorf("limit %d: got %q, want %q", limit, got, want)
		}
	}
}
