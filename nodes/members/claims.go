package members

import (
	"time"

	"dht/events"
)

// Any client of the bus can answer a query in a node's name, and a conflict (see [Table.Conflict]) may stop this node.
// So a conflicting answer is only a claim at first, and the real node has [ClaimFor] to deny it by its own answer.
// Queries are identified by a string that the caller chooses.
//
// The first answer to a query makes an entry: a claim by [Table.Claim], or a denial by [Table.Deny]. A later denial
// replaces a claim, but no claim replaces a denial. After ClaimFor, [Table.Undenied] removes the entry, and returns it
// if it is still a claim.

// claim is an answer that conflicts with this node. It counts as forged if another answer to the same query has no
// conflict.
type claim struct {
	info events.Info // empty once it was denied
	at   time.Time
}

const (
	// ClaimFor is how long a claim may be denied.
	ClaimFor = 200 * time.Millisecond
	// maxClaims bounds the memory that forged answers can take.
	maxClaims = 16
	// maxDenials allows for an ordinary answer from every node at once.
	maxDenials = 4096
)

// Claim records a conflicting answer to a query that was addressed to its sender. It reports whether that is the
// query's first answer, which the caller evaluates after [ClaimFor].
func (t *Table) Claim(query string, info events.Info, now time.Time) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.recordFirstAnswer(query, info, now)
}

// Deny records an answer without a conflict. It refutes earlier and later claims for the same query. Like
// [Table.Claim], it reports whether that is the query's first answer.
func (t *Table) Deny(query string, now time.Time) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if earlier, claimed := t.claims[query]; claimed {
		t.claims[query] = claim{at: earlier.at}
		return false
	}
	return t.recordFirstAnswer(query, events.Info{}, now)
}

// recordFirstAnswer records the first answer to a query, if there is space. An empty info is a denial. The caller holds
// mu.
func (t *Table) recordFirstAnswer(query string, info events.Info, now time.Time) (first bool) {
	if _, claimed := t.claims[query]; claimed || len(t.claims) >= maxClaims+maxDenials {
		return false
	}
	if info.Node != "" && t.countUndenied() >= maxClaims {
		return false
	}
	t.claims[query] = claim{info, now}
	return true
}

// countUndenied counts the claims that were not denied. The caller holds mu.
func (t *Table) countUndenied() (n int) {
	for _, c := range t.claims {
		if c.info.Node != "" {
			n++
		}
	}
	return n
}

// Undenied removes the entries that are at least [ClaimFor] old, and returns those that are still claims. waiting
// reports whether younger entries remain.
func (t *Table) Undenied(now time.Time) (infos []events.Info, waiting bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for query, c := range t.claims {
		if now.Sub(c.at) < ClaimFor {
			waiting = true
			continue
		}
		delete(t.claims, query)
		if c.info.Node != "" {
			infos = append(infos, c.info)
		}
	}
	return infos, waiting
}
