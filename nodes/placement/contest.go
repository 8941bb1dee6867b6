package placement

import (
	"math/big"
	"slices"
	"strings"

	"dht/events"
)

// contest is a partial choice of a key's owners under two maps, from which [transfer.follow] computes how likely each
// move is. In all pairs, index 0 is the map before the change, and 1 the map after; that index is called the side.
//
// A key has one slot for each copy. The slots are divided among three groups of nodes, and a node competes only for
// those of its own group. With 3 copies, 1 claiming node and 5 taking ones, the claiming group has 1 slot and the
// taking group 2. The claiming nodes fill their slots in map order.
//
// Rendezvous hashing fills the other slots: a node has one draw, a random number, per unit of weight, and the highest
// draw of a group wins; see [node.score]. A node's draws for a key are the same in both maps, whatever its group. So
// one descending order of all draws decides every group of both maps: the highest remaining draw wins a slot of its
// node's group, in each map that has that draw. Each remaining draw is equally likely to be the highest.
type contest struct {
	entrants []entrant
	free     [2][groupCount]int      // open slots, by side and group
	owners   [2][groupCount][]string // holders of the filled slots
}

// entrant is a node of either map that competes for a slot.
type entrant struct {
	name  string
	group [2]int // meaningless on a side where it has no draws
	draws [2]int // remaining; 0 if it has a slot, its group is full, or it does not compete in that map
}

// The groups of nodes, in the order in which a key prefers them.
const (
	claiming = iota // nodes whose rule matches the key
	taking          // nodes with the rule "otherwise", which takes the keys that no other rule matches
	filling         // the remaining nodes, which get the slots that are left
	groupCount
)

// contest returns the initial contest for a set of keys: those that begin with keyPrefix, and match the hash rules of
// the nodes in claimed but no other hash rule. claimed holds indexes into the nodes of both maps, with those of the
// first map first.
func (t *transfer) contest(claimed []int, keyPrefix string) *contest {
	c := &contest{entrants: make([]entrant, len(t.names))}
	for i, name := range t.names {
		c.entrants[i].name = name
	}

	offset := 0 // index of the map's first node
	for side, m := range t.maps {
		var size [groupCount]int
		for i := range m.nodes {
			n := &m.nodes[i]
			group := filling
			switch {
			case n.rule.IsOtherwise():
				group = taking
			case slices.Contains(claimed, offset+i), n.rule.IsPrefix() && strings.HasPrefix(keyPrefix, n.rule.prefix):
				group = claiming
				c.owners[side][claiming] = append(c.owners[side][claiming], n.name)
			// A confined node takes no key that its rule does not match.
			case n.confined:
				continue
			}

			size[group]++
			at, _ := slices.BinarySearch(t.names, n.name)
			c.entrants[at].group[side] = group
			c.entrants[at].draws[side] = len(n.seeds)
		}
		c.allotSlots(side, m.copies, size)
		offset += len(m.nodes)
	}
	return c
}

// allotSlots divides one map's slots among the groups, the earlier ones first. size has their numbers of nodes.
func (c *contest) allotSlots(side int, copies events.Copies, size [groupCount]int) {
	slots := int(copies)
	// With EveryMatch, all claimants own a key, and a key without any has one owner.
	if copies == events.EveryMatch {
		slots = max(1, size[claiming])
	}

	for group, n := range size {
		c.free[side][group] = min(slots, n)
		slots -= c.free[side][group]
	}

	// The claimants need no draws: the first ones take their slots at once.
	claimants := &c.owners[side][claiming]
	*claimants = (*claimants)[:c.free[side][claiming]]
	c.free[side][claiming] = 0
	c.dropDrawsOfFullGroups(side)
}

func (c *contest) dropDrawsOfFullGroups(side int) {
	for i := range c.entrants {
		if e := &c.entrants[i]; c.free[side][e.group[side]] == 0 {
			e.draws[side] = 0
		}
	}
}

// won returns the contest after entrant i wins the next slot in the selected maps.
func (c *contest) won(i int, in [2]bool) *contest {
	next := &contest{slices.Clone(c.entrants), c.free, c.owners}
	for side := range in {
		if !in[side] {
			continue
		}
		e := &next.entrants[i]
		e.draws[side] = 0
		group := e.group[side]
		next.owners[side][group] = append(slices.Clip(next.owners[side][group]), e.name)
		next.free[side][group]--
		next.dropDrawsOfFullGroups(side)
	}
	return next
}

// keepsOwners reports whether the key has the same owners in both maps, in every outcome.
func (c *contest) keepsOwners() bool {
	for group := range groupCount {
		if !slices.Equal(c.owners[0][group], c.owners[1][group]) || c.free[0][group] != c.free[1][group] {
			return false
		}
	}
	return !slices.ContainsFunc(c.entrants, func(e entrant) bool {
		changesGroup := e.draws[0] > 0 && e.group[0] != e.group[1]
		return e.draws[0] != e.draws[1] || changesGroup
	})
}

// follow enumerates the outcomes of c, and records the moves of each. share is the fraction of the keys that c stands
// for, and is divided among the outcomes by their probability. follow gives up after maxSteps calls.
func (t *transfer) follow(keyPrefix string, c *contest, share *big.Rat) {
	t.steps++
	if t.steps > maxSteps || c.keepsOwners() {
		return
	}

	total := 0
	for _, e := range c.entrants {
		total += max(e.draws[0], e.draws[1])
	}
	// Once no draws are left, the owners are final.
	if total == 0 {
		t.add(passage{prefix: keyPrefix}, slices.Concat(c.owners[0][:]...), slices.Concat(c.owners[1][:]...), share)
		return
	}

	// Any remaining draw may be the highest, so follow each node with a probability in proportion to its draws.
	//
	// A node may have more draws in one map than in the other, for example 3 before and 1 after a change of its weight.
	// One of those draws then wins a slot in both maps, and the other two win a slot only in the first.
	for i, e := range c.entrants {
		both := min(e.draws[0], e.draws[1])
		most := max(e.draws[0], e.draws[1])
		part := func(draws int) *big.Rat {
			return new(big.Rat).Mul(share, big.NewRat(int64(draws), int64(total)))
		}
		if both > 0 {
			t.follow(keyPrefix, c.won(i, [2]bool{true, true}), part(both))
		}
		if most > both {
			t.follow(keyPrefix, c.won(i, [2]bool{e.draws[0] == most, e.draws[1] == most}), part(most-both))
		}
	}
}
