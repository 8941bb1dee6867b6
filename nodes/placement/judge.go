package placement

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"dht/events"
)

// Each node has a rule, which claims a key if it matches that key. The rule "otherwise" is special: it matches nothing
// by itself, and receives the keys that no other rule claims.

// Verdict describes whether a node owns a key.
type Verdict struct {
	Owner  int      // rank among the owners, from 1; 0 if the node is not an owner
	Reason string   // why it is not an owner
	Owners []string // the owners, if it is not one; must not be modified
}

// Ordinal returns the rank, from 1, of the node with the given index among the owners of key, or 0 if it is not one.
func (m *Map) Ordinal(index int, key []byte) int {
	var buf [8]int
	return slices.Index(m.Owners(key, buf[:0]), index) + 1
}

// Judge returns the decision on key for the node with the given index, which is -1 for a node outside the map.
func (m *Map) Judge(index int, key []byte) Verdict {
	var buf [8]int
	d := digests{key: key, hashInput: m.hashInput(key)}
	owners := m.owners(&d, buf[:0])
	if i := slices.Index(owners, index); i >= 0 {
		return Verdict{Owner: i + 1}
	}

	// The node is not an owner. Either other nodes come first, or its own rule does not match. Assume the former, and
	// replace the reason below if the rule does not match.
	v := Verdict{}
	if len(owners) == 1 {
		v.Owners = m.nodes[owners[0]].soleOwners
		v.Reason = m.nodes[owners[0]].soleReason
	} else {
		v.Owners = m.Names(owners)
		v.Reason = comeFirst(v.Owners)
	}
	if index < 0 { // it is not in the map
		return v
	}

	switch rule := &m.nodes[index].rule; {
	case !rule.IsOtherwise() && !rule.claims(&d):
		v.Reason = rule.refusal(&d)
	case rule.IsOtherwise() && slices.ContainsFunc(owners, m.hasRuleOtherwise):
		v.Reason = outscored // the order of the map has not decided
	}
	return v
}

// outscored is the reason why an "otherwise" node does not own a key that another such node owns.
const outscored = "its score for the key is lower"

func (m *Map) hasRuleOtherwise(index int) bool { return m.nodes[index].rule.IsOtherwise() }

// comeFirst returns the reason why a node whose rule would accept a key does not own it.
func comeFirst(owners []string) string {
	verb := " comes first"
	if len(owners) > 1 {
		verb = " come first"
	}
	return strings.Join(owners, " and ") + verb
}

// Trial is one rule tried on one key.
type Trial struct {
	Node string
	Rule string
	// Claims reports that the rule matches the key. An "otherwise" rule claims a key only if no other rule matches it.
	Claims bool
	Why    string // the reason, such as "md5 % 2 == 1"
}

// Explanation describes where a key belongs, and why.
type Explanation struct {
	Copies events.Copies
	Tag    []byte          // the hash tag; nil if the whole key was hashed
	Hashes map[Hash]string // in hexadecimal digits, of every hash that the rules use
	Trials []Trial         // in map order
	Owners []string        // first owner first
}

// Explain describes how the map places key.
func (m *Map) Explain(key []byte) Explanation {
	d := digests{key: key, hashInput: m.hashInput(key)}
	owners := m.owners(&d, []int{})
	e := Explanation{Copies: m.copies, Hashes: map[Hash]string{}, Owners: m.Names(owners)}
	if m.hashTags {
		e.Tag = Tag(key)
	}

	claimed := len(m.claimants(&d, nil, len(m.nodes))) > 0
	for i := range m.nodes {
		rule := &m.nodes[i].rule
		if h, ok := rule.Hash(); ok {
			e.Hashes[h] = h.Hex(d.hashInput)
		}
		takesRest := rule.IsOtherwise() && !claimed
		e.Trials = append(e.Trials, Trial{
			Node:   m.nodes[i].name,
			Rule:   rule.String(),
			Claims: rule.claims(&d) || takesRest,
			Why:    rule.why(&d, claimed),
		})
	}

	// The scores matter only if "otherwise" nodes compete for the key.
	if len(m.takers) > 1 && slices.ContainsFunc(owners, m.hasRuleOtherwise) {
		for _, i := range m.takers {
			score := float64(m.nodes[i].score(xxh3.Hash(d.hashInput))) / math.MaxUint64
			e.Trials[i].Why += fmt.Sprintf("; score %.4f", score)
		}
	}
	return e
}

// why explains whether the rule takes the key of d. claimed reports whether any rule of the map matches that key.
func (r *Rule) why(d *digests, claimed bool) string {
	switch {
	case r.IsOtherwise() && claimed:
		return "another rule claims it"
	case r.IsOtherwise():
		return "no other rule claims it"
	case r.claims(d):
		return r.evidence(d)
	}
	return r.refusal(d)
}
