package txn

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"dht/events"
)

// labels runs do, and describes the transactions in the authors of what it commits, as in "2 [a b]".
func (f *fixture) labels(do func()) string {
	var mu sync.Mutex
	keys := map[events.Transaction][]string{}
	f.intercept(func(_ string, _ events.Op, r *events.Request) error {
		mu.Lock()
		defer mu.Unlock()
		if _, t := r.Author.CutTransaction(); t != "" && !slices.Contains(keys[t], string(r.Key)) {
			keys[t] = append(keys[t], string(r.Key))
		}
		return nil
	})
	do()
	synctest.Wait()

	mu.Lock()
	defer mu.Unlock()
	var all []string
	for t := range maps.Keys(keys) {
		_, size, _ := strings.Cut(string(t), ".")
		all = append(all, fmt.Sprint(size, " ", slices.Sorted(slices.Values(keys[t]))))
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

func TestLabel_Group(t *testing.T) {
	for _, tt := range []struct {
		name  string
		group []string
		want  string
	}{
		{"single keys", []string{"set a 1", "get a, set b 1", "get a, set c 1"}, ""},
		{"only a read in common", []string{"get a, set b 1, set c 1", "get a, set d 1, set e 1"}, "2 [b c], 2 [d e]"},
		{"a write in common", []string{"set a 1, set b 1", "get a, set c 1, set d 1", "set a 2, set d 2"}, "4 [a b c d]"},
		{"a later single write", []string{"set a 1, set b 1", "set a 2"}, "2 [a b]"},
		{"a failure", []string{"set a 1, set b 1", "set a 2, set c 2, fail"}, "2 [a b]"},
		{"only TTLs", []string{"setex a 1, setex b 1"}, "2t [a b]"},
		{"some TTLs", []string{"setex a 1, set b 1"}, "2 [a b]"},
		{"some TTLs, the other way", []string{"set a 1, setex b 1"}, "2 [a b]"},
		{"a delete", []string{"setex a 1, del old"}, "2 [a old]"},
		{"a delete of a key with a TTL", []string{"setex a 1, del brief"}, "2t [a brief]"},
		{"absent before and after", []string{"set a 1, set b 1, del b"}, ""},
	} {
		inCluster(t, tt.name, 3, func(t *testing.T, f *fixture) {
			f.plain("set old 1, setex brief 1")
			var group []*script
			for _, list := range tt.group {
				group = append(group, f.script(list))
			}
			if got := f.labels(func() { f.runAsGroup(group...) }); got != tt.want {
				t.Errorf("the labels are %q, want %q", got, tt.want)
			}
		})
	}
}

func TestLabel_Units(t *testing.T) {
	inCluster(t, "a pipeline", 3, func(t *testing.T, f *fixture) {
		s := f.script("get a, get b, get c, get d, get e, get f, get g")
		s.then = func(v *View) error {
			submit(v, "set a 1, set b 1, set a 2")
			v.EndUnit()

			submit(v, "set c 1, set d 1")
			v.EndBulkUnit()

			rollback := v.Savepoint()
			submit(v, "set c 2, set e 1")
			rollback()
			submit(v, "set e 2, set f 1, set g 1")
			return nil
		}

		if got, want := f.labels(func() { f.run(s) }), "2 [a b], 3 [e f g]"; got != want {
			t.Errorf("the labels are %q, want %q", got, want)
		}
	})
}
