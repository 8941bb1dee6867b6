package placement

import (
	"cmp"
	"maps"
	"math/big"
	"math/bits"
	"math/rand/v2"
	"slices"
)

// There are too many keys to count them one by one. But keys that the same hash rules claim (match) behave alike, so it
// suffices to know how large each such set is. That set is a cell.
//
// A hash rule depends only on a residue: the remainder of the hash, divided by the rule's modulus. The rules of one
// hash thus repeat with a period, the least common multiple of their moduli, and the cells can be counted within one
// period. Different hashes are independent, so their counts multiply. Prefix rules are left out.

// maxCells bounds the work of an exact count. Beyond it, keys are sampled.
const maxCells = 1 << 16

// claimants is a set of node indexes, one bit each. It is a string so that it can be the key of a map.
type claimants string

// indexes returns the indexes of the claimants, in map order.
func (c claimants) indexes() (list []int) {
	for i := range len(c) {
		for b := c[i]; b != 0; b &= b - 1 {
			list = append(list, 8*i+bits.TrailingZeros8(b))
		}
	}
	return list
}

// cells partitions the key space by the set of nodes that claim a key.
type cells struct {
	weights map[claimants]*big.Int // a cell holds weight/total of all keys
	total   *big.Int
	exact   bool // false if the weights were sampled
}

// cells computes the partition: exactly if feasible, and otherwise by sampling.
func (m *Map) cells() cells {
	if c, ok := m.count(); ok {
		return c
	}
	return m.sample()
}

// count computes the partition exactly. It reports false if that takes too many steps.
func (m *Map) count() (c cells, ok bool) {
	c = cells{map[claimants]*big.Int{m.emptySet(): big.NewInt(1)}, big.NewInt(1), true}
	for _, h := range Hashes() {
		parts, period := m.partition(h)
		if period == 0 || len(parts)*len(c.weights) > maxCells {
			return c, false
		}
		c.cross(parts, period)
	}
	return c, true
}

func (m *Map) emptySet() claimants { return claimants(make([]byte, (len(m.nodes)+7)/8)) }

// cross divides each cell by the result of [Map.partition] for another hash, which is independent of those before.
func (c *cells) cross(parts map[claimants]uint64, period uint64) {
	crossed := make(map[claimants]*big.Int, len(c.weights)*len(parts))
	var weight, width big.Int
	for a, w := range c.weights {
		for b, n := range parts {
			addTo(crossed, union(a, b), weight.Mul(w, width.SetUint64(n)))
		}
	}
	c.weights = crossed
	c.total.Mul(c.total, width.SetUint64(period))
}

func addTo(weights map[claimants]*big.Int, to claimants, w *big.Int) {
	if sum := weights[to]; sum != nil {
		sum.Add(sum, w)
		return
	}
	weights[to] = new(big.Int).Set(w)
}

func union(a, b claimants) claimants {
	both := []byte(a)
	for i := range both {
		both[i] |= b[i]
	}
	return claimants(both)
}

// partition counts the residues of h for each set of claimants. If all rules of h share a modulus, it visits only the
// bounds of their intervals. Otherwise it visits every residue of the period. It returns a period of 0 if the period is
// too long for that.
func (m *Map) partition(h Hash) (parts map[claimants]uint64, period uint64) {
	rules := m.rulesOf(h)

	// Find the period, and the residues at which a rule begins or ceases to match.
	bounds := []uint64{0}
	same := true
	period = 1
	for i, index := range rules {
		r := &m.nodes[index].rule
		if i > 0 && r.mod != period {
			same = false
		}
		period = lcm(period, r.mod)
		if period == 0 {
			return nil, 0
		}
		bounds = append(bounds, r.lo, r.hi+1)
	}

	// With different moduli, the claimants may change at any residue.
	if !same {
		if period > maxCells {
			return nil, 0
		}
		bounds = bounds[:0]
		for residue := range period {
			bounds = append(bounds, residue)
		}
	}
	bounds = append(bounds, period)
	slices.Sort(bounds)
	bounds = slices.Compact(bounds)

	// All residues between two bounds have the same claimants.
	parts = map[claimants]uint64{}
	set := []byte(m.emptySet())
	for i, from := range bounds[:len(bounds)-1] {
		clear(set)
		m.claim(set, rules, func(r *Rule) uint64 { return from % r.mod })
		parts[claimants(set)] += bounds[i+1] - from
	}
	return parts, period
}

// claim adds to set each of rules that matches the residue.
func (m *Map) claim(set []byte, rules []int, residue func(*Rule) uint64) {
	for _, index := range rules {
		r := &m.nodes[index].rule
		if n := residue(r); r.lo <= n && n <= r.hi {
			set[index/8] |= 1 << (index % 8)
		}
	}
}

// rulesOf returns the indexes of the nodes whose rules use h.
func (m *Map) rulesOf(h Hash) (indexes []int) {
	for i := range m.nodes {
		if r := &m.nodes[i].rule; r.kind == residue && r.hash == h {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// lcm is the least common multiple, 0 when it exceeds 64 bits.
func lcm(a, b uint64) uint64 {
	hi, product := bits.Mul64(a/gcd(a, b), b)
	if hi != 0 {
		return 0
	}
	return product
}

func gcd(a, b uint64) uint64 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

const (
	sampleKeys  = 200_000
	sampleSteps = 1 << 23 // rules tried on random keys, at most
)

// sample estimates the partition from random keys. Only their hashes matter, so it draws 128 bits for each hash.
func (m *Map) sample() cells {
	random := rand.New(rand.NewPCG(1, 2)) // the same figures at every call
	set := []byte(m.emptySet())
	keys := min(sampleKeys, sampleSteps/len(m.nodes))
	c := cells{map[claimants]*big.Int{}, big.NewInt(int64(keys)), false}

	var rules [][]int
	for _, h := range Hashes() {
		rules = append(rules, m.rulesOf(h))
	}

	for range keys {
		clear(set)
		for _, list := range rules {
			hi := random.Uint64()
			lo := random.Uint64()
			m.claim(set, list, func(r *Rule) uint64 { return bits.Rem64(hi, lo, r.mod) })
		}
		addTo(c.weights, claimants(set), big.NewInt(1))
	}
	return c
}

// sorted returns the cells, the largest first.
func (c *cells) sorted() []claimants {
	return slices.SortedFunc(maps.Keys(c.weights), func(a, b claimants) int {
		return cmp.Or(c.weights[b].Cmp(c.weights[a]), cmp.Compare(a, b))
	})
}
