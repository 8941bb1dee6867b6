package placement

import (
	"fmt"
	"iter"
	"math/big"
	"slices"
	"strconv"
	"strings"
)

// maxSteps bounds the contests that are followed exactly.
const maxSteps = 1 << 16

// transfer adds up which copies change their place between two maps.
type transfer struct {
	maps     [2]*Map  // before and after
	names    []string // of the nodes of both
	prefixes []string // of the rules of both, and the empty one
	moved    map[passage]*big.Rat
	steps    int
}

type passage struct {
	prefix, from, to string
	tagged           bool
}

func newTransfer(before, after *Map) *transfer {
	names := append(before.Names(nil), after.Names(nil)...)
	slices.Sort(names)
	return &transfer{maps: [2]*Map{before, after}, names: slices.Compact(names),
		prefixes: append([]string{""}, prefixesOf(before, after)...), moved: map[passage]*big.Rat{}}
}

// count follows all keys exactly. It reports false, with half of them followed, when
// that takes too many steps.
func (t *transfer) count() bool {
	both := Map{nodes: slices.Concat(t.maps[0].nodes, t.maps[1].nodes)}
	cells, ok := both.count()
	if !ok || len(cells.weights)*len(t.prefixes) > maxCells {
		return false
	}
	for _, begin := range t.prefixes {
		for who, keys := range cells.weights {
			t.follow(begin, t.contest(who.places(), begin), new(big.Rat).SetFrac(keys, cells.total))
			if t.steps > maxSteps {
				return false
			}
		}
	}
	return true
}

// sample follows as many keys as there is time for, of each beginning: keys with a hash tag, or keys without one.
func (t *transfer) sample(tagged bool) {
	draws := 0
	for _, m := range t.maps {
		for i := range m.nodes {
			draws += len(m.nodes[i].seeds)
		}
	}
	keys := max(1000, min(sampleKeys, sampleSteps/4/draws/len(t.prefixes)))
	each := big.NewRat(1, int64(keys))
	for _, begin := range t.prefixes {
		longer := slices.DeleteFunc(slices.Clone(t.prefixes), func(p string) bool {
			return p == begin || !strings.HasPrefix(p, begin)
		})
		stem, ok := free(longer, begin)
		for i := 0; ok && i < keys; i++ {
			key := strconv.AppendInt([]byte(stem), int64(i), 10)
			if tagged {
				key = fmt.Appendf(key, "{%d}", i)
			}
			var room [2][8]int
			t.add(passage{prefix: begin, tagged: tagged}, t.maps[0].Names(t.maps[0].Owners(key, room[0][:0])),
				t.maps[1].Names(t.maps[1].Owners(key, room[1][:0])), each)
		}
	}
}

// add takes share of the keys that p describes from owners to others.
func (t *transfer) add(p passage, before, after []string, share *big.Rat) {
	for p.from, p.to = range passages(before, after) {
		if t.moved[p] == nil {
			t.moved[p] = new(big.Rat)
		}
		t.moved[p].Add(t.moved[p], share)
	}
}

// passages are from whom to whom copies of a key go. Where several change their place they do so
// in the order in which the key prefers the owners.
func passages(before, after []string) iter.Seq2[string, string] {
	return func(yield func(from, to string) bool) {
		leave, come := without(before, after), without(after, before)
		for i := range max(len(leave), len(come)) {
			from, to := "", ""
			if i < len(leave) {
				from = leave[i]
			}
			if i < len(come) {
				to = come[i]
			}
			if !yield(from, to) {
				return
			}
		}
	}
}

func without(names, others []string) (rest []string) {
	for _, name := range names {
		if !slices.Contains(others, name) {
			rest = append(rest, name)
		}
	}
	return rest
}
