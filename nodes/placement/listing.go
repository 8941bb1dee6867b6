package placement

import (
	"bytes"
	"slices"

	"dht/events"
)

// Listing combines the key listings of several nodes, without duplicates. A node is identified by its index in the map.
// A node outside the map has a number higher than all indexes.
type Listing struct {
	m          *Map
	entries    []keyCopy
	ends       [][]byte // the last key of each node that has more
	incomplete []int    // nodes that did not list all that they have
}

// keyCopy is a key that one node has.
type keyCopy struct {
	events.KeyInfo
	node int
}

// Listed is a key and the nodes that hold it.
type Listed struct {
	events.KeyInfo       // the newest
	Nodes          []int // holders of the key, by newest version and then by owner rank
	Agreed         bool  // a quorum of owners has that version, so a get returns it
}

// NewListing returns an empty listing for the map m.
func NewListing(m *Map) *Listing { return &Listing{m: m} }

// Add adds a node's keys, which are in byte order. more indicates that the node has further keys. Add may be called
// repeatedly for a node.
func (l *Listing) Add(node int, keys []events.KeyInfo, more bool) {
	l.entries = slices.Grow(l.entries, len(keys))
	for _, k := range keys {
		l.entries = append(l.entries, keyCopy{k, node})
	}
	if more && len(keys) > 0 {
		l.ends = append(l.ends, keys[len(keys)-1].Key)
	}
}

// Miss records that a node's listing is missing or incomplete.
func (l *Listing) Miss(node int) { l.incomplete = append(l.incomplete, node) }

// Keys returns the combined keys. It stops where the first truncated listing ends, because later keys may be missing.
func (l *Listing) Keys() (keys []Listed, more bool) {
	slices.SortFunc(l.entries, func(a, b keyCopy) int { return bytes.Compare(a.Key, b.Key) })

	rest := l.entries
	more = len(l.ends) > 0
	if more {
		end := slices.MinFunc(l.ends, bytes.Compare)
		if i := slices.IndexFunc(rest, func(k keyCopy) bool { return bytes.Compare(k.Key, end) > 0 }); i >= 0 {
			rest = rest[:i]
		}
	}

	// The copies of a key are now adjacent.
	keys = slices.Grow(keys, len(rest)/max(1, int(l.m.copies)))
	for len(rest) > 0 {
		n := 1
		for n < len(rest) && bytes.Equal(rest[n].Key, rest[0].Key) {
			n++
		}
		keys = append(keys, l.combine(rest[:n]))
		rest = rest[n:]
	}
	return keys, more
}

// combine makes one entry of the copies of a key.
func (l *Listing) combine(entries []keyCopy) Listed {
	var buf [8]int
	owners := l.m.Owners(entries[0].Key, buf[:0])

	// Sort the copies by version, newest first. Among equals, owners come in their order, and then other nodes.
	rank := func(c keyCopy) int {
		if i := slices.Index(owners, c.node); i >= 0 {
			return i
		}
		return len(owners) + c.node
	}
	slices.SortStableFunc(entries, func(a, b keyCopy) int {
		if newer := b.Version.Compare(a.Version); newer != 0 {
			return newer
		}
		return rank(a) - rank(b)
	})

	// Count the owners that have the newest version. A node may have listed the key more than once.
	k := Listed{KeyInfo: entries[0].KeyInfo, Nodes: make([]int, 0, len(entries))}
	have := 0
	for _, c := range entries {
		if slices.Contains(k.Nodes, c.node) {
			continue
		}
		k.Nodes = append(k.Nodes, c.node)
		if c.Version == k.Version && slices.Contains(owners, c.node) {
			have++
		}
	}
	k.Agreed = have >= l.quorum(owners)
	return k
}

// quorum returns how many owners must agree on a key. That is a majority of them, except with [events.EveryMatch],
// where every node whose rule matches stores the key by itself. Then it is all owners that have answered.
func (l *Listing) quorum(owners []int) int {
	if l.m.copies != events.EveryMatch {
		return len(owners)/2 + 1
	}
	answered := 0
	for _, owner := range owners {
		if !slices.Contains(l.incomplete, owner) {
			answered++
		}
	}
	return max(1, answered)
}

// Spare returns how many nodes can be down while every key keeps a majority of its owners.
func Spare(copies events.Copies) int { return (max(1, int(copies)) - 1) / 2 }
