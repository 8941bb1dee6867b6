package placement

import (
	"slices"

	"github.com/zeebo/xxh3"

	"dht/events"
)

// Each key has a preference list of all nodes, and its owners are the first of them.
//
// The list has four groups:
//
//   - The claimants, whose rule claims (matches) the key, in map order.
//   - The takers, which have the catch-all rule "otherwise". All other nodes are in m.nonTakers.
//   - The fillers, which are the remaining nodes that are not confined.
//   - The remaining confined nodes, which never own a key that they do not claim; see [Map.Confined].
//
// Each of the last three groups is sorted by descending score. That is rendezvous hashing: a score depends only on the
// key and the node, so a node that joins or leaves does not reorder the others.

// Owners appends to dst the owners of key, the first owner first. It does not allocate when dst has enough capacity.
func (m *Map) Owners(key []byte, dst []int) []int {
	return m.owners(&digests{key: key, hashInput: m.hashInput(key)}, dst)
}

// owners is like Owners, for the key of d. d caches the hashes of its hashInput, which is the key or its {tag}.
func (m *Map) owners(d *digests, dst []int) []int {
	if m.copies != events.EveryMatch {
		return m.preferred(d, dst, int(m.copies))
	}

	// With EveryMatch, all nodes whose rule claims the key own it. A key that no rule claims has one owner.
	start := len(dst)
	dst = m.claimants(d, dst, len(m.nodes))
	if len(dst) == start {
		return m.preferred(d, dst, 1)
	}
	return dst
}

// preferred appends the first n nodes of the preference list, but no confined node that does not claim the key.
func (m *Map) preferred(d *digests, dst []int, n int) []int {
	end := len(dst) + n
	start := len(dst)
	dst = m.claimants(d, dst, n)
	claimed := dst[start:]

	if len(dst) < end {
		dst = m.appendByScore(dst, end, d.hashInput, m.takers, nil)
	}
	if len(dst) < end {
		dst = m.appendByScore(dst, end, d.hashInput, m.fillers, claimed)
	}
	return dst
}

// claimants appends the nodes whose rule claims the key, in map order, at most n.
func (m *Map) claimants(d *digests, dst []int, n int) []int {
	for _, i := range m.nonTakers {
		if n > 0 && m.nodes[i].rule.claims(d) {
			dst = append(dst, i)
			n--
		}
	}
	return dst
}

// appendByScore appends the nodes of group, except those in exclude, by descending score until dst has length end. Ties
// keep map order. It makes a single pass, because there may be thousands of nodes.
func (m *Map) appendByScore(dst []int, end int, hashInput []byte, group, exclude []int) []int {
	var buf [8]uint64
	start := len(dst)
	scores := buf[:0] // of those appended
	keyHash := xxh3.Hash(hashInput)

	for _, i := range group {
		s := m.nodes[i].score(keyHash)
		full := len(dst) == end
		outranked := full && s <= scores[len(scores)-1]
		if outranked || slices.Contains(exclude, i) {
			continue
		}

		if full {
			dst = dst[:end-1]
			scores = scores[:len(scores)-1]
		}
		// Insert the node behind those with the same or a higher score.
		at := len(scores)
		for at > 0 && scores[at-1] < s {
			at--
		}
		dst = slices.Insert(dst, start+at, i)
		scores = slices.Insert(scores, at, s)
	}
	return dst
}

// score is the node's rendezvous score for a key's hash (Thaler and Ravishankar, 1998). The node makes one
// pseudo-random draw for each unit of its weight, and the highest draw counts. A node of weight 2 thus wins twice as
// often as one of weight 1.
//
// The usual formula, -weight/ln(draw), needs floating point, whose last bit differs between processors that fuse
// multiplication and addition and those that do not. Two nodes must never disagree about an owner.
func (n *node) score(keyHash uint64) uint64 {
	var best uint64
	for _, seed := range n.seeds {
		best = max(best, mix(keyHash^seed))
	}
	return best
}

// mix is the finalizer of SplitMix64 (Steele, Lea, Flood, 2014).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
