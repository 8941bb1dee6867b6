package placement

import (
	"fmt"
	"strconv"

	"dht/events/util/quote"
)

// Rule determines which keys a node claims, that is, matches and wants to store. [ParseRule] of r.String() returns r.
// Rules are comparable values.
type Rule struct {
	// The comment of each field names the kind of rule that uses it.
	kind   kind
	hash   Hash   // residue
	mod    uint64 // residue: at least 1
	lo, hi uint64 // residue: lo <= hi < mod
	prefix string // prefix
	weight int    // otherwise: at least 1
	only   bool   // see [Rule.Confines]; always set for the kind nothing, never for otherwise
}

// kind is the form of a rule. A residue is the remainder of a key's hash, divided by the rule's modulus.
type kind uint8

const (
	residue   kind = iota + 1 // HASH % M == R, HASH % M in A..B
	prefix                    // prefix "TEXT"
	otherwise                 // otherwise, otherwise weight W
	nothing                   // nothing
)

// MaxWeight is the largest weight of an otherwise rule.
const MaxWeight = 1000

// IsOtherwise reports whether the rule takes the keys that no other rule claims.
func (r Rule) IsOtherwise() bool { return r.kind == otherwise }

// IsPrefix reports whether the rule selects keys by prefix.
func (r Rule) IsPrefix() bool { return r.kind == prefix }

// Confines reports whether the rule is "nothing" or ends in "only". Such a rule asks that the node store no keys
// besides those that it claims; see [Map.Confined].
func (r Rule) Confines() bool { return r.only }

// Hash is the hash function the rule uses, if it uses one.
func (r Rule) Hash() (h Hash, ok bool) { return r.hash, r.kind == residue }

// String is the rule's text in its normal form, from which the ID of a map is computed.
func (r Rule) String() string {
	if r.only && r.kind != nothing {
		r.only = false
		return r.String() + " only"
	}

	switch r.kind {
	case nothing:
		return "nothing"
	case residue:
		if r.lo == r.hi {
			return fmt.Sprintf("%s %% %d == %d", r.hash, r.mod, r.lo)
		}
		return fmt.Sprintf("%s %% %d in %d..%d", r.hash, r.mod, r.lo, r.hi)
	case prefix:
		return "prefix " + quote.Stable(r.prefix)
	case otherwise:
		if r.weight > 1 {
			return fmt.Sprintf("otherwise weight %d", r.weight)
		}
		return "otherwise"
	}
	return ""
}

// claims reports whether the rule is true for the key of d. An otherwise rule claims nothing: it receives the
// unclaimed keys.
func (r *Rule) claims(d *digests) bool {
	switch r.kind {
	case residue:
		n := d.residue(r.hash, r.mod)
		return r.lo <= n && n <= r.hi
	case prefix:
		return len(d.key) >= len(r.prefix) && string(d.key[:len(r.prefix)]) == r.prefix
	}
	return false
}

// refusal explains in the rule's own terms why it does not claim the key of d. For a residue rule it states the key's
// actual residue: "md5 % 2 == 1".
func (r *Rule) refusal(d *digests) string {
	if r.kind == residue {
		b := make([]byte, 0, 32)
		b = append(b, r.hash...)
		b = append(b, " % "...)
		b = strconv.AppendUint(b, r.mod, 10)
		b = append(b, " == "...)
		return string(strconv.AppendUint(b, d.residue(r.hash, r.mod), 10))
	}
	if r.kind == nothing {
		return "claims nothing"
	}
	return "does not begin with " + strconv.Quote(r.prefix)
}

// evidence explains why the rule claims the key of d.
func (r *Rule) evidence(d *digests) string {
	if r.kind == prefix {
		return "begins with " + strconv.Quote(r.prefix)
	}
	// For a residue rule, refusal only states the key's residue, which explains a match just as well.
	return r.refusal(d)
}

// claimsEverything reports whether the rule is true for every key.
func (r Rule) claimsEverything() bool {
	return r.kind == residue && r.lo == 0 && r.hi == r.mod-1
}
