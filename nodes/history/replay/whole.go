package replay

import (
	"slices"

	"dht/events"
)

// This file makes an [Operation] have all changes of a client's transaction or none, although bursts.go has divided
// them by folder and action, and has taken some for routine work. See [events.Transaction].

// transactionID identifies a transaction among changes. One label may have several authors, whose transactions have
// written the same key in one commit. No operation has changes of two of them.
type transactionID struct {
	label     events.Transaction
	operation events.Author
}

func (c *change) transactionID() transactionID {
	return transactionID{c.transaction, c.author.Operation()}
}

// linkTransactions sets the peers of each change that is part of a transaction.
func linkTransactions(changes []*change) {
	labelled := slices.DeleteFunc(slices.Clone(changes), func(c *change) bool { return c.transaction == "" })
	for _, peers := range groupBy(labelled, (*change).transactionID) {
		for _, c := range peers {
			c.peers = peers
		}
	}
}

// joinTransactions joins the operations that have changes of the same transaction, and adds the changes of their
// transactions that are in no operation. It takes and returns the bursts of each operation, the newest first.
func joinTransactions(operations [][]Burst) (joined [][]Burst) {
	// Each operation points to an earlier one that it joins, or to itself.
	parent := make([]int, len(operations))
	root := func(i int) int {
		for parent[i] != i {
			parent[i] = parent[parent[i]]
			i = parent[i]
		}
		return i
	}

	seenIn := map[transactionID]int{}
	for i, parts := range operations {
		parent[i] = i
		for _, c := range changesIn(parts) {
			if c.transaction == "" {
				continue
			}
			if earlier, seen := seenIn[c.transactionID()]; seen {
				a, b := root(earlier), root(i)
				parent[max(a, b)] = min(a, b)
			}
			seenIn[c.transactionID()] = i
		}
	}

	byRoot := make([][]Burst, len(operations))
	for i, parts := range operations {
		byRoot[root(i)] = append(byRoot[root(i)], parts...)
	}
	for _, parts := range byRoot {
		if len(parts) > 0 {
			joined = append(joined, withPeers(parts))
		}
	}
	return joined
}

// withPeers adds to the bursts of an operation the changes that its transactions have outside of them.
func withPeers(parts []Burst) []Burst {
	// Each stretch of a search finds its own copies of the changes near its ends, so pointers cannot be compared.
	type write struct {
		key    string
		ballot events.Version
	}
	changes := changesIn(parts)
	taken := map[write]bool{}
	for _, c := range changes {
		if c.transaction != "" {
			taken[write{c.key, c.ballot}] = true
		}
	}

	var outside []*change
	visited := map[*change]bool{} // the first of each list of peers
	for _, c := range changes {
		if c.transaction == "" || visited[c.peers[0]] {
			continue
		}
		visited[c.peers[0]] = true

		for _, peer := range c.peers {
			if w := (write{peer.key, peer.ballot}); !taken[w] {
				taken[w] = true
				outside = append(outside, peer)
			}
		}
	}

	sortByTime(outside)
	for _, ofAction := range groupBy(outside, func(c *change) Action { return c.action }) {
		parts = append(parts, newBurst(ofAction))
	}
	sortBursts(parts)
	return parts
}
