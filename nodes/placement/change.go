package placement

import (
	"cmp"
	"math/big"
	"slices"
	"strings"

	"dht/events"
)

// Change says what happens to the keys when one map follows another.
//
// Figures are exact where the rules allow, as those of [Shares]; otherwise they are
// counted over random keys.
type Change struct {
	Exact bool
	Nodes []NodeChange // in the order of the new map, then those that leave
	Moves []Move       // of all keys first, then prefix by prefix, then the tagged ones; the largest first
	// Stranded are the nodes that leave, and may have what no other node has: it must be
	// brought away first.
	Stranded []NodeShare
	// Prefixes are those of the rules of both maps. How many keys begin so only the nodes know:
	// see [Change.Of].
	Prefixes []string
	// Tagged reports that hash tags are turned on or off, so that keys with a tag move differently from others.
	Tagged bool

	before, after *Map
}

// NodeChange is one node in both maps: nil where a map does not have it.
type NodeChange struct {
	Name          string
	Before, After *NodeShare
}

// Move is a copy that one node gives up and another one gets. From is empty where keys
// get more copies than they had, To where they get fewer.
type Move struct {
	// Prefix is that of a rule: how many keys begin so depends on the keys. Those that
	// begin with several of them count for the longest. It is empty for all other keys.
	Prefix   string
	From, To string
	Share    *big.Rat // of the keys that begin with Prefix
	// Tagged restricts the move to keys with a hash tag, see [Change.Tagged]. Its share is always sampled.
	Tagged bool
}

// Compare says what happens to the keys when the map after follows before.
func Compare(before, after *Map) Change {
	old, wanted := before.Shares(), after.Shares()
	c := Change{before: before, after: after, Prefixes: prefixesOf(before, after),
		Tagged: before.hashTags != after.hashTags}
	for i := range wanted.Nodes {
		n := &wanted.Nodes[i]
		change := NodeChange{Name: n.Name, After: n}
		if at := before.Index(n.Name); at >= 0 {
			change.Before = &old.Nodes[at]
		}
		c.Nodes = append(c.Nodes, change)
	}
	for i := range old.Nodes {
		n := &old.Nodes[i]
		if after.Index(n.Name) >= 0 {
			continue
		}
		c.Nodes = append(c.Nodes, NodeChange{Name: n.Name, Before: n})
		if n.Prefix || n.Share.Sign() > 0 {
			c.Stranded = append(c.Stranded, *n)
		}
	}
	if len(c.Stranded) < before.Majority() {
		c.Stranded = nil
	}
	c.Moves, c.Exact = moves(before, after)
	c.Exact = c.Exact && old.Exact && wanted.Exact
	return c
}

// Of are the moves of one key, each without a share.
func (c *Change) Of(key []byte) (list []Move) {
	m := Move{Tagged: c.Tagged && Tag(key) != nil}
	for _, p := range c.Prefixes { // of those that fit the longest comes last
		if strings.HasPrefix(string(key), p) {
			m.Prefix = p
		}
	}
	for m.From, m.To = range passages(c.before.Names(c.before.Owners(key, nil)), c.after.Names(c.after.Owners(key, nil))) {
		list = append(list, m)
	}
	return list
}

// prefixesOf are those of the rules of some maps, in order.
func prefixesOf(maps ...*Map) (list []string) {
	for _, m := range maps {
		for i := range m.nodes {
			if r := &m.nodes[i].rule; r.kind == prefix {
				list = append(list, r.prefix)
			}
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// Majority is how many nodes surely have what was written, of any key.
func (m *Map) Majority() int {
	if m.copies == events.EveryMatch {
		return 1 // a key may have one owner only
	}
	return int(m.copies)/2 + 1
}

// moves lists what changes its place between two maps.
func moves(before, after *Map) (list []Move, exact bool) {
	t := newTransfer(before, after)
	if exact = t.count(); !exact {
		t = newTransfer(before, after)
		t.sample(false)
	}
	if before.hashTags != after.hashTags {
		t.sample(true)
	}
	for p, share := range t.moved {
		list = append(list, Move{p.prefix, p.from, p.to, share, p.tagged})
	}
	slices.SortFunc(list, func(a, b Move) int {
		if a.Tagged != b.Tagged {
			if a.Tagged {
				return 1
			}
			return -1
		}
		return cmp.Or(strings.Compare(a.Prefix, b.Prefix), b.Share.Cmp(a.Share),
			strings.Compare(a.From, b.From), strings.Compare(a.To, b.To))
	})
	return list, exact
}
