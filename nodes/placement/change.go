package placement

import (
	"cmp"
	"math/big"
	"slices"
	"strings"

	"dht/events"
)

// Change describes how keys move when one map replaces another. As in [Shares], the figures are exact where the rules
// allow, and otherwise sampled.
type Change struct {
	Exact bool
	Nodes []NodeChange // in the order of the new map, then those that leave
	Moves []Move       // general moves, then those by prefix, then tagged ones; each group largest first
	// Stranded lists departing nodes that may hold the only copy of a record, and so must hand off their data first.
	Stranded []NodeShare
	// Prefixes lists the prefixes in the rules of both maps. The number of keys with each depends on the data; see
	// [Change.Of].
	Prefixes []string
	// Tagged reports that hash tags are turned on or off, so that keys with a tag move differently from others.
	Tagged bool

	before, after *Map
}

// NodeChange is a node's share before and after a change. Either is nil if the node is not in that map.
type NodeChange struct {
	Name          string
	Before, After *NodeShare
}

// Move is the transfer of a copy between nodes. From is empty if keys gain a copy, and To if they lose one.
type Move struct {
	// Prefix restricts the move to keys whose longest matching rule prefix is this one. It is empty for keys that
	// match none.
	Prefix   string
	From, To string
	Share    *big.Rat // of the keys that begin with Prefix
	// Tagged restricts the move to keys with a hash tag, see [Change.Tagged]. Its share is always sampled.
	Tagged bool
}

// Compare computes how keys move when after replaces before.
func Compare(before, after *Map) Change {
	old := before.Shares()
	wanted := after.Shares()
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
		// A departing node holds keys if it owns a share of them, or has a prefix rule, whose share is unknown.
		if n.Prefix || n.Share.Sign() > 0 {
			c.Stranded = append(c.Stranded, *n)
		}
	}

	// A quorum write is on a majority of its owners. If fewer nodes than that depart, a remaining node has each write.
	if len(c.Stranded) < before.Majority() {
		c.Stranded = nil
	}

	c.Moves, c.Exact = moves(before, after)
	c.Exact = c.Exact && old.Exact && wanted.Exact
	return c
}

// Of returns the moves of one key. Their Share is nil.
func (c *Change) Of(key []byte) (list []Move) {
	m := Move{Tagged: c.Tagged && Tag(key) != nil}
	for _, p := range c.Prefixes { // sorted, so the longest match wins
		if strings.HasPrefix(string(key), p) {
			m.Prefix = p
		}
	}

	for m.From, m.To = range passages(c.before.Names(c.before.Owners(key, nil)), c.after.Names(c.after.Owners(key, nil))) {
		list = append(list, m)
	}
	return list
}

// prefixesOf returns the sorted, distinct prefixes in the rules of maps.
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

// Majority returns the minimum number of nodes that hold a quorum write.
func (m *Map) Majority() int {
	// With EveryMatch, each node whose rule matches a key owns it, so the number of owners varies.
	if m.copies == events.EveryMatch {
		return 1 // a key may have one owner only
	}
	return int(m.copies)/2 + 1
}

// moves lists the moves between two maps, in the order of [Change.Moves].
func moves(before, after *Map) (list []Move, exact bool) {
	t := newTransfer(before, after)
	exact = t.count()
	if !exact {
		t = newTransfer(before, after)
		t.sample(false)
	}

	// Keys with a hash tag move differently if only one of the maps hashes tags.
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
