package placement

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"dht/events"
)

// A rule claims the keys that it matches, and a node with such a rule is a claimant of those keys. The owners of a key
// are its first claimants in map order. If those are too few, nodes with the rule "otherwise" (m.takers) follow, and
// then the remaining nodes (m.fillers). Takers and fillers are drawn by a hash of the key, so any of them may be
// chosen. A confined node, whose rule is "nothing" or ends in "only", is no filler.
//
// With [events.EveryMatch], called every-match, all claimants are owners, and m.copies is negative.

// Needs describes which nodes a listing or watch of a prefix needs: a majority of the owners of every possible key, or
// all of them at every-match. It is derived from the rules, never from samples. If the rules are too intricate to
// enumerate, it errs towards needing a node. It is immutable.
type Needs struct {
	groups  []ownerGroup
	unknown bool // any node may hold any key
}

// ownerGroup describes the owners of a class of keys. Each key is owned by all nodes in fixed, and by draw further
// nodes from pool that are not in fixed. Any choice of those further nodes may occur.
type ownerGroup struct {
	fixed, pool []string // sorted
	draw        int
	spare       int // how many owners may be down
}

// Needs returns the nodes that a listing or watch of prefix needs. earlier holds the maps under which keys may still
// be stored or written. It is empty if no change is in progress. If it is nil, those maps are unknown, and every node
// is needed.
func (m *Map) Needs(prefix []byte, earlier []*Map) Needs {
	n := Needs{groups: m.ownerGroups(string(prefix)), unknown: earlier == nil && m.epoch > 1}
	for _, e := range earlier {
		n.groups = append(n.groups, e.ownerGroups(string(prefix))...)
	}
	return n
}

// Includes reports whether node may own one of the keys.
func (n Needs) Includes(node string) bool {
	return n.unknown || slices.ContainsFunc(n.groups, func(g ownerGroup) bool { return g.includes(node) })
}

// Tolerates reports whether every key has enough owners without the given nodes, which must be distinct.
func (n Needs) Tolerates(down []string) bool {
	if len(down) == 0 {
		return true
	}
	return !n.unknown && !slices.ContainsFunc(n.groups, func(g ownerGroup) bool { return g.fails(down) })
}

// LosesAll reports whether no key has enough owners without the given nodes, which must be distinct. If the rules are
// too intricate to enumerate, it errs towards false.
func (n Needs) LosesAll(down []string) bool {
	return !slices.ContainsFunc(n.groups, func(g ownerGroup) bool { return g.keepsSome(down) })
}

// Blocking returns the nodes of down that may own a key which has too few owners left. It is empty exactly if
// [Needs.Tolerates] is true.
func (n Needs) Blocking(down []string) []string {
	n.groups = slices.DeleteFunc(slices.Clone(n.groups), func(g ownerGroup) bool { return !g.fails(down) })
	return slices.DeleteFunc(slices.Clone(down), func(node string) bool { return !n.Includes(node) })
}

func (g ownerGroup) includes(node string) bool { return has(g.fixed, node) || has(g.pool, node) }

// fails reports whether some key of the group has more owners in down than it can spare. The unluckiest key has drawn
// as many of the nodes that are down as it can.
func (g ownerGroup) fails(down []string) bool {
	fixed := 0
	drawn := 0
	for _, node := range down {
		if has(g.fixed, node) {
			fixed++
		} else if has(g.pool, node) {
			drawn++
		}
	}
	return fixed+min(drawn, g.draw) > g.spare
}

// keepsSome reports whether some key of the group can spare those of its owners that are in down.
func (g ownerGroup) keepsSome(down []string) bool {
	lost := 0
	for _, node := range down {
		if has(g.fixed, node) {
			lost++
		}
	}

	// The luckiest key draws the nodes that are up.
	missing := g.draw
	for _, node := range g.pool {
		if missing > 0 && !has(g.fixed, node) && !slices.Contains(down, node) {
			missing--
		}
	}
	return lost+missing <= g.spare
}

func has(sorted []string, node string) bool {
	_, found := slices.BinarySearch(sorted, node)
	return found
}

// ownerGroups describes the owners of all keys with a prefix. It divides those keys by their stem, the longest prefix
// of a rule that they match, and then by the hash rules that claim (match) them.
func (m *Map) ownerGroups(prefix string) (groups []ownerGroup) {
	stems := slices.DeleteFunc(prefixesOf(m), func(p string) bool { return p == prefix || !strings.HasPrefix(p, prefix) })
	stems = append(stems, prefix)
	classes := m.hashClasses()

	for _, stem := range stems {
		// The prefix rules that match the stem claim all its keys.
		pinned := slices.DeleteFunc(slices.Clone(m.nonTakers), func(i int) bool {
			r := &m.nodes[i].rule
			return !r.IsPrefix() || !strings.HasPrefix(stem, r.prefix)
		})

		// If the stem contains a whole hash tag, all its keys have the same owners. Otherwise there is one group for
		// each set of hash rules that can match together, or a single, wider group if those sets are too many.
		switch {
		case m.hashTags && Tag([]byte(stem)) != nil: // the rest of the key is not hashed
			groups = append(groups, ownerGroup{fixed: m.sortedNames(m.Owners([]byte(stem), nil))})
		case classes.claimants == nil || len(stems)*len(classes.claimants) > maxCells:
			groups = append(groups, m.boundingGroup(pinned))
		default:
			for _, claimed := range classes.claimants {
				groups = append(groups, m.exactGroup(slices.Concat(pinned, claimed), classes))
			}
		}
	}

	for i := range groups {
		groups[i].spare = Spare(m.copies)
	}
	return groups
}

// exactGroup returns the owners of the keys that exactly the given nodes claim. It mirrors [Map.owners], but allows for
// any result of the draw by the key's hash. If there are fewer claimants than copies, the remaining copies go to the
// takers, and then to the fillers.
func (m *Map) exactGroup(claimed []int, classes *hashClasses) ownerGroup {
	slices.Sort(claimed)
	claimed = m.owning(claimed)
	switch rest := max(1, int(m.copies)) - len(claimed); {
	case rest <= 0:
		return ownerGroup{fixed: m.sortedNames(claimed)}
	case rest <= len(m.takers):
		return ownerGroup{fixed: m.sortedNames(claimed), pool: classes.takers, draw: rest}
	default:
		return ownerGroup{fixed: m.sortedNames(append(claimed, m.takers...)), pool: classes.all, draw: rest - len(m.takers)}
	}
}

// boundingGroup returns a superset of the owners of the keys that the prefix rules of the nodes in pinned claim,
// regardless of the hash rules. It serves where the hash rules are too intricate to enumerate.
func (m *Map) boundingGroup(pinned []int) ownerGroup {
	draw := max(1, int(m.copies))
	pool := slices.DeleteFunc(slices.Concat(m.takers, m.nonTakers), func(i int) bool {
		mayClaim := m.nodes[i].rule.kind == residue || slices.Contains(pinned, i)
		// If the prefix rules leave copies over, any node may get one, except a confined node that cannot claim the
		// key.
		if len(pinned) < draw {
			return !mayClaim && m.nodes[i].confined
		}
		// The prefix rules alone claim all copies. So an owner is a claimant that comes no later in the map than the
		// last prefix rule that gets a copy. At every-match, the order does not matter.
		comesTooLate := m.copies != events.EveryMatch && i > pinned[draw-1]
		return !mayClaim || comesTooLate
	})
	return ownerGroup{pool: m.sortedNames(pool), draw: draw}
}

// owning returns those of a key's claimants, given in map order, that own it.
func (m *Map) owning(claimed []int) []int {
	if m.copies == events.EveryMatch {
		return claimed
	}
	return claimed[:min(len(claimed), int(m.copies))]
}

func (m *Map) sortedNames(indexes []int) []string {
	if len(indexes) == 0 {
		return nil
	}
	names := m.Names(indexes)
	slices.Sort(names)
	return names
}

// hashClasses caches the part of [Map.Needs] that does not depend on the prefix.
type hashClasses struct {
	once        sync.Once
	claimants   [][]int  // each set of hash rules that can come first for a key; nil if there are too many
	takers, all []string // the otherwise nodes, and all that are not confined; sorted
}

func (m *Map) hashClasses() *hashClasses {
	h := m.classCache
	h.once.Do(func() {
		h.takers = m.sortedNames(m.takers)
		h.all = m.sortedNames(slices.Concat(m.takers, m.fillers))

		cells, exact := m.count()
		if !exact {
			return
		}

		seen := map[string]bool{}
		for set := range cells.weights {
			claimed := m.owning(set.indexes())
			if id := fmt.Sprint(claimed); !seen[id] {
				seen[id] = true
				h.claimants = append(h.claimants, claimed)
			}
		}
	})
	return h
}
