package placement

import (
	"cmp"
	"math/big"
	"math/rand/v2"
	"slices"

	"dht/events"
)

// Shares describes how the rules divide the key space.
//
// The figures are exact if the combinations of hash values are few enough to enumerate. Each hash is enumerated up to
// the least common multiple of the moduli in its rules, and different hashes count as independent. If there are too
// many combinations, the figures come from a sample, and Exact is false. Even then, the Claims of a hash rule are
// exact.
//
// Keys that match a prefix rule are excluded, because their number depends on the data.
type Shares struct {
	Exact    bool
	Nodes    []NodeShare // in map order
	Overlaps []Overlap   // the largest ones, largest first
	Gap      *big.Rat    // the share of keys without an owner
}

// NodeShare is one node's part of all keys.
type NodeShare struct {
	Name   string
	Rule   string
	Prefix bool     // the rule is a prefix: its share depends on the keys
	Claims *big.Rat // the share of keys that the rule matches
	Share  *big.Rat // the share of keys that the node owns
}

// Overlap is the share of keys that several rules claim.
type Overlap struct {
	Nodes []string
	Share *big.Rat
}

const (
	maxDraws    = 1 << 12 // rankings of the nodes with the rule "otherwise" to enumerate; more are sampled
	maxOverlaps = 1000    // length of Shares.Overlaps
)

// Shares computes how the rules of m divide all keys.
func (m *Map) Shares() Shares {
	t := newTally(m)
	order := t.cells.sorted()
	for _, c := range order {
		t.add(c.indexes(), t.cells.weights[c])
	}
	t.toFractions()
	return t.shares(order)
}

// evenWeights reports whether the nodes at these indexes have equal weights. A node has one seed per unit of weight.
func (m *Map) evenWeights(indexes []int) bool {
	return !slices.ContainsFunc(indexes, func(i int) bool {
		return len(m.nodes[i].seeds) != len(m.nodes[indexes[0]].seeds)
	})
}

// tally adds up the keys that each node owns. A cell is a set of keys that the same rules match; see cells.go. Its
// copies go to three groups of nodes, until all are placed:
//
//  1. claimants, whose rules match, in map order;
//  2. takers, whose rule is otherwise, drawn by weight;
//  3. fillers, the remaining nodes that are not confined, each equally likely.
//
// A confined node stores only the keys that its rule matches; see [Map.Confined].
//
// The tally counts in whole numbers and divides at the end, because adding fractions costs a hundred times as much.
type tally struct {
	m     *Map
	cells cells
	exact bool // neither the cells nor the draws were sampled

	gap   *big.Int         // keys without a claimant
	owned []*big.Int       // for each node, the keys that it owns as a claimant
	drawn map[int]*big.Int // keys, by the number of takers among their owners
	// filled holds, for each size of a group of equally likely owners, every node's keys multiplied by that size.
	filled map[int][]*big.Int

	share []*big.Rat // for each node; set by toFractions
}

func newTally(m *Map) *tally {
	t := &tally{
		m:      m,
		cells:  m.cells(),
		gap:    new(big.Int),
		owned:  zeros(len(m.nodes)),
		drawn:  map[int]*big.Int{},
		filled: map[int][]*big.Int{},
	}
	t.exact = t.cells.exact
	return t
}

func zeros(n int) (list []*big.Int) {
	for range n {
		list = append(list, new(big.Int))
	}
	return list
}

// add counts the keys of one cell for their owners.
func (t *tally) add(claimants []int, keys *big.Int) {
	if len(claimants) == 0 {
		t.gap.Add(t.gap, keys)
		if len(t.m.takers) == 0 {
			return // a gap; New rejects such a map
		}
	}

	// A key has one slot for each copy. With EveryMatch all its claimants own it, or one taker if it has none.
	slots := int(t.m.copies)
	if t.m.copies == events.EveryMatch {
		slots = max(1, len(claimants))
	}
	for _, i := range claimants[:min(slots, len(claimants))] {
		t.owned[i].Add(t.owned[i], keys)
	}
	slots -= len(claimants)
	if slots <= 0 {
		return
	}

	// Takers get the copies that are left, and fillers any after that.
	if n := min(slots, len(t.m.takers)); n > 0 {
		if t.drawn[n] == nil {
			t.drawn[n] = new(big.Int)
		}
		t.drawn[n].Add(t.drawn[n], keys)
	}
	slots -= len(t.m.takers)
	if slots > 0 {
		t.addToFillers(claimants, slots, keys)
	}
}

// addToFillers gives keys to n of the fillers that are not claimants.
func (t *tally) addToFillers(claimants []int, n int, keys *big.Int) {
	// group is the number of fillers that can get one of these copies. A claimant has a copy already, so it is
	// subtracted, unless it is confined and therefore not among the fillers.
	group := len(t.m.fillers)
	for _, i := range claimants {
		if !t.m.nodes[i].confined {
			group--
		}
	}
	if group == 0 {
		return
	}

	// Each node of the group owns n/group of the keys. toFractions does the division.
	if t.filled[group] == nil {
		t.filled[group] = zeros(len(t.m.nodes))
	}
	times := new(big.Int).Mul(keys, big.NewInt(int64(min(n, group))))
	next := 0 // index in claimants
	for i := range t.m.nodes {
		switch {
		case next < len(claimants) && claimants[next] == i:
			next++
		case !t.m.nodes[i].rule.IsOtherwise() && !t.m.nodes[i].confined:
			t.filled[group][i].Add(t.filled[group][i], times)
		}
	}
}

// toFractions converts the counts to fractions.
func (t *tally) toFractions() {
	t.share = make([]*big.Rat, len(t.m.nodes))
	for i := range t.share {
		t.share[i] = new(big.Rat).SetFrac(t.owned[i], t.cells.total)
	}

	for group, keys := range t.filled {
		total := new(big.Int).Mul(t.cells.total, big.NewInt(int64(group)))
		for i := range keys {
			t.share[i].Add(t.share[i], new(big.Rat).SetFrac(keys[i], total))
		}
	}

	for n, keys := range t.drawn {
		t.draw(n, new(big.Rat).SetFrac(keys, t.cells.total))
	}
}

// draw divides share among the takers, when n of them own each key. With equal weights they get equal parts. Otherwise
// it goes through all their rankings, or samples them if those are too many.
func (t *tally) draw(n int, share *big.Rat) {
	switch {
	case t.m.evenWeights(t.m.takers):
		each := new(big.Rat).Mul(share, big.NewRat(int64(n), int64(len(t.m.takers))))
		for _, i := range t.m.takers {
			t.share[i].Add(t.share[i], each)
		}
	case t.orders(n) <= maxDraws:
		t.drawExactly(t.m.takers, n, share)
	default:
		t.exact = false
		t.drawSampled(n, share)
	}
}

// orders bounds the number of rankings of n takers. It stops counting above maxDraws.
func (t *tally) orders(n int) int {
	orders := 1
	for range n {
		orders *= len(t.m.takers)
		if orders > maxDraws {
			break
		}
	}
	return orders
}

// drawExactly gives share to the first n nodes of a group, in every order in which rendezvous hashing may rank them,
// weighted by the probability of that order.
func (t *tally) drawExactly(group []int, n int, share *big.Rat) {
	if n == 0 {
		return
	}

	var total int64
	for _, i := range group {
		total += int64(len(t.m.nodes[i].seeds))
	}

	for at, i := range group {
		first := new(big.Rat).Mul(share, big.NewRat(int64(len(t.m.nodes[i].seeds)), total))
		t.share[i].Add(t.share[i], first)
		t.drawExactly(slices.Delete(slices.Clone(group), at, at+1), n-1, first)
	}
}

// drawSampled divides share among the takers by simulated races. Exponential arrival times, with the weights as rates,
// have the same ranking probabilities as rendezvous hashing.
func (t *tally) drawSampled(n int, share *big.Rat) {
	// The seed is fixed, so that a map always gets the same figures.
	random := rand.New(rand.NewPCG(3, 4))
	// More races are more accurate, but each one draws and sorts a time for every taker. The number of draws is
	// therefore limited, to a quarter of the steps that a sample of keys may take.
	races := min(sampleKeys, sampleSteps/4/len(t.m.takers))
	wins := make([]int64, len(t.m.nodes))

	type runner struct {
		index int
		time  float64
	}
	field := make([]runner, len(t.m.takers))
	for range races {
		for at, i := range t.m.takers {
			field[at] = runner{i, random.ExpFloat64() / float64(len(t.m.nodes[i].seeds))}
		}
		slices.SortFunc(field, func(a, b runner) int { return cmp.Compare(a.time, b.time) })
		for _, r := range field[:n] {
			wins[r.index]++
		}
	}

	for _, i := range t.m.takers {
		t.share[i].Add(t.share[i], new(big.Rat).Mul(share, big.NewRat(wins[i], int64(races))))
	}
}

// claims is the share of keys of which a rule is true.
func (t *tally) claims(r Rule) *big.Rat {
	switch r.kind {
	case residue:
		width := new(big.Int).SetUint64(r.hi - r.lo)
		return new(big.Rat).SetFrac(width.Add(width, big.NewInt(1)), new(big.Int).SetUint64(r.mod))
	case otherwise:
		return new(big.Rat).SetFrac(t.gap, t.cells.total)
	}
	return new(big.Rat)
}

// shares returns the result, given the sorted cells.
func (t *tally) shares(order []claimants) Shares {
	s := Shares{Exact: t.exact, Gap: new(big.Rat)}
	if len(t.m.takers) == 0 {
		s.Gap.SetFrac(t.gap, t.cells.total)
	}

	for i := range t.m.nodes {
		n := &t.m.nodes[i]
		s.Nodes = append(s.Nodes, NodeShare{
			Name:   n.name,
			Rule:   n.rule.String(),
			Prefix: n.rule.IsPrefix(),
			Claims: t.claims(n.rule),
			Share:  t.share[i],
		})
	}

	for _, c := range order {
		if indexes := c.indexes(); len(indexes) > 1 && len(s.Overlaps) < maxOverlaps {
			s.Overlaps = append(s.Overlaps, Overlap{
				Nodes: t.m.Names(indexes),
				Share: new(big.Rat).SetFrac(t.cells.weights[c], t.cells.total),
			})
		}
	}
	slices.SortStableFunc(s.Overlaps, func(a, b Overlap) int {
		return cmp.Or(b.Share.Cmp(a.Share), slices.Compare(a.Nodes, b.Nodes))
	})
	return s
}
