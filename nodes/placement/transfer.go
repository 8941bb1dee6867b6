package placement

import (
	"fmt"
	"iter"
	"math/big"
	"slices"
	"strconv"
	"strings"
)

// maxSteps bounds the calls of [transfer.follow] in an exact count. Beyond it, keys are sampled.
const maxSteps = 1 << 16

// transfer sums the copies that move between two maps. If it can, it counts them exactly. To do so it divides keys by
// prefix and by cell, which is a set of keys that the same hash rules match (see cells.go). For each such group it goes
// through all ways in which the owners may be drawn (see [contest]). If that takes too many steps, it places sample
// keys under both maps instead.
type transfer struct {
	maps     [2]*Map              // before and after
	names    []string             // of the nodes of both
	prefixes []string             // of the rules of both, and the empty one
	moved    map[passage]*big.Rat // the share of the keys with the passage's prefix
	steps    int                  // see maxSteps
}

// passage identifies a [Move]: a copy goes from one node to another, for the keys with a prefix.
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

// count computes the moves exactly. If that takes too many steps, it returns false and leaves a partial result.
func (t *transfer) count() bool {
	// The cells of a map with the nodes of both tell which rules match before and after.
	both := Map{nodes: slices.Concat(t.maps[0].nodes, t.maps[1].nodes)}
	cells, ok := both.count()
	if !ok || len(cells.weights)*len(t.prefixes) > maxCells {
		return false
	}

	for _, keyPrefix := range t.prefixes {
		for claimedBy, keys := range cells.weights {
			t.follow(keyPrefix, t.contest(claimedBy.indexes(), keyPrefix), new(big.Rat).SetFrac(keys, cells.total))
			if t.steps > maxSteps {
				return false
			}
		}
	}
	return true
}

// sample estimates the moves for each prefix from a bounded number of keys, with or without a hash tag.
func (t *transfer) sample(tagged bool) {
	// Placing a key costs one draw for each unit of weight in both maps. The more draws and prefixes there are, the
	// fewer keys are tried, to limit the total work. The minimum limits the error of the estimate.
	draws := 0
	for _, m := range t.maps {
		for i := range m.nodes {
			draws += len(m.nodes[i].seeds)
		}
	}
	keys := max(1000, min(sampleKeys, sampleSteps/4/draws/len(t.prefixes)))
	each := big.NewRat(1, int64(keys))

	for _, keyPrefix := range t.prefixes {
		// The keys must match this prefix, and no longer one.
		longer := slices.DeleteFunc(slices.Clone(t.prefixes), func(p string) bool {
			return p == keyPrefix || !strings.HasPrefix(p, keyPrefix)
		})
		stem, ok := disjointStem(longer, keyPrefix)

		for i := 0; ok && i < keys; i++ {
			key := strconv.AppendInt([]byte(stem), int64(i), 10)
			if tagged {
				key = fmt.Appendf(key, "{%d}", i)
			}
			var buf [2][8]int
			t.add(passage{prefix: keyPrefix, tagged: tagged}, t.maps[0].Names(t.maps[0].Owners(key, buf[0][:0])),
				t.maps[1].Names(t.maps[1].Owners(key, buf[1][:0])), each)
		}
	}
}

// add records that some of the keys that p describes change owners from before to after. share is their fraction.
func (t *transfer) add(p passage, before, after []string, share *big.Rat) {
	for p.from, p.to = range passages(before, after) {
		if t.moved[p] == nil {
			t.moved[p] = new(big.Rat)
		}
		t.moved[p].Add(t.moved[p], share)
	}
}

// passages yields the source and destination of each copy of a key that moves, paired in preference order. If the
// number of owners changes, a copy that is added has the source "", and one that is dropped has the destination "".
func passages(before, after []string) iter.Seq2[string, string] {
	return func(yield func(from, to string) bool) {
		leave := without(before, after)
		come := without(after, before)
		for i := range max(len(leave), len(come)) {
			from := ""
			to := ""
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

// without returns the names that are not in others.
func without(names, others []string) (rest []string) {
	for _, name := range names {
		if !slices.Contains(others, name) {
			rest = append(rest, name)
		}
	}
	return rest
}
