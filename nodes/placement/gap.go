package placement

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// A gap is a set of keys that no rule claims (matches). It can exist only if no node has the rule "otherwise", which
// takes all unclaimed keys. A hash rule claims a range of residues: remainders of the key's hash, divided by the rule's
// modulus. This file tries to prove that the rules cover all keys. If it cannot, it searches for an example to show to
// the user.

const (
	gapProbes = 1 << 20 // keys tried, at most
	gapSteps  = 1 << 22 // rules tried on them, at most
	maxPeriod = 1 << 20 // largest common multiple of moduli whose residues are checked one by one
)

// Gap looks for a key that no node would store. If it can neither find one nor prove that there is none, gap is true
// and key is empty.
//
// Hashes are independent of each other: an unclaimed key exists unless the rules of one hash, or the prefixes, claim
// all keys by themselves.
func (m *Map) Gap() (key string, gap bool) {
	for i := range m.nodes {
		if r := m.nodes[i].rule; r.IsOtherwise() || r.claimsEverything() {
			return "", false
		}
	}

	classes := m.classes()
	for _, h := range Hashes() {
		if cover(slices.DeleteFunc(slices.Clone(classes), func(c class) bool { return c.hash != h })) {
			return "", false
		}
	}
	if m.prefixesCover() {
		return "", false
	}

	return m.unclaimed(classes), true
}

// class is the set of residues that the rules of one hash and one modulus claim.
type class struct {
	hash Hash
	mod  uint64
	runs []run // sorted; no two overlap or touch
}

// run is a range of residues, including both ends.
type run struct{ from, to uint64 }

// classes groups the hash rules by hash and modulus. The classes that claim the most keys come first.
func (m *Map) classes() (list []class) {
	for i := range m.nodes {
		r := &m.nodes[i].rule
		if r.kind != residue {
			continue
		}
		at := slices.IndexFunc(list, func(c class) bool { return c.hash == r.hash && c.mod == r.mod })
		if at < 0 {
			at = len(list)
			list = append(list, class{hash: r.hash, mod: r.mod})
		}
		list[at].runs = append(list[at].runs, run{r.lo, r.hi})
	}

	for i := range list {
		list[i].runs = joined(list[i].runs)
	}
	slices.SortStableFunc(list, func(a, b class) int { return cmp.Compare(b.share(), a.share()) })
	return list
}

// joined sorts runs and joins those that overlap or touch.
func joined(runs []run) []run {
	slices.SortFunc(runs, func(a, b run) int { return cmp.Compare(a.from, b.from) })
	out := runs[:1]
	for _, r := range runs[1:] {
		if last := &out[len(out)-1]; r.from <= last.to+1 {
			last.to = max(last.to, r.to)
		} else {
			out = append(out, r)
		}
	}
	return out
}

// share returns the fraction of all keys that the class claims.
func (c *class) share() (sum float64) {
	for _, r := range c.runs {
		sum += (float64(r.to-r.from) + 1) / float64(c.mod)
	}
	return sum
}

func (c *class) full() bool { return c.runs[0] == run{0, c.mod - 1} }

func (c *class) claims(residue uint64) bool {
	_, found := slices.BinarySearchFunc(c.runs, residue, func(r run, n uint64) int {
		switch {
		case n < r.from:
			return 1
		case n > r.to:
			return -1
		}
		return 0
	})
	return found
}

// cover reports whether classes of one hash certainly claim every key. Moduli without a common factor are independent
// of each other, like hashes, so one group of related classes must cover all keys by itself.
func cover(classes []class) bool {
	for len(classes) > 0 {
		var kin []class
		kin, classes = related(classes)
		if slices.ContainsFunc(kin, func(c class) bool { return c.full() }) {
			return true
		}
		if len(kin) > 1 && coverTogether(kin) {
			return true
		}
	}
	return false
}

// related splits off the first class and all that are transitively linked to it by common factors of their moduli.
func related(classes []class) (kin, rest []class) {
	kin = classes[:1:1]
	rest = classes[1:]
	for i := 0; i < len(kin); i++ {
		var others []class
		for _, c := range rest {
			if gcd(kin[i].mod, c.mod) > 1 {
				kin = append(kin, c)
			} else {
				others = append(others, c)
			}
		}
		rest = others
	}
	return kin, rest
}

// coverTogether reports whether classes claim each residue of the least common multiple of their moduli. It reports
// false if that exceeds maxPeriod.
func coverTogether(classes []class) bool {
	period := uint64(1)
	sum := 0.0
	for _, c := range classes {
		sum += c.share()
		period = lcm(period, c.mod)
		if period == 0 || period > maxPeriod {
			return false
		}
	}

	// Classes whose shares add up to less than one cannot cover all keys.
	const rounding = 1e-9
	if sum < 1-rounding {
		return false
	}

	claimed := make([]bool, period)
	for _, c := range classes {
		for start := uint64(0); start < period; start += c.mod {
			for _, r := range c.runs {
				for i := start + r.from; i <= start+r.to; i++ {
					claimed[i] = true
				}
			}
		}
	}
	return !slices.Contains(claimed, false)
}

// prefixesCover reports whether every key begins with the prefix of a rule. That takes all 256 prefixes of one byte,
// because no longer prefix matches a key of one byte. No key is empty.
func (m *Map) prefixesCover() bool {
	oneByte := slices.DeleteFunc(prefixesOf(m), func(p string) bool { return len(p) != 1 })
	return len(oneByte) == 1<<8
}

// unclaimed tries numbered keys until it finds one that no rule claims. It returns "" if that takes too long.
func (m *Map) unclaimed(classes []class) string {
	steps := 0
	stem := m.stem()
	for i := 0; i < gapProbes && steps < gapSteps; i++ {
		key := stem + strconv.Itoa(i)
		d := digests{key: []byte(key), hashInput: m.hashInput([]byte(key))}
		steps++
		claimed := slices.ContainsFunc(classes, func(c class) bool {
			steps++
			return c.claims(d.residue(c.hash, c.mod))
		})
		// classes has only the hash rules, so check all rules before returning the key. One claimant would rule it out.
		if !claimed && len(m.claimants(&d, nil, 1)) == 0 {
			return key
		}
	}
	return ""
}

// stem returns a prefix for numeric probe keys that keeps them from matching any prefix rule.
func (m *Map) stem() string {
	prefixes := prefixesOf(m)
	if !slices.ContainsFunc(prefixes, func(p string) bool { return isDigit(p[0]) }) {
		return ""
	}
	stem, _ := disjointStem(prefixes, "")
	return stem
}

// disjointStem extends stem to a string that is neither a prefix nor an extension of any of prefixes, which must all
// extend stem. No key that begins with the result matches one of them. It reports false if there is no such string.
func disjointStem(prefixes []string, stem string) (string, bool) {
	if len(prefixes) == 0 {
		return stem, true
	}
	for i := range 1 << 8 {
		longer := stem + string([]byte{byte('a' + i)}) // letters first
		if slices.Contains(prefixes, longer) {
			continue
		}
		below := slices.DeleteFunc(slices.Clone(prefixes), func(p string) bool { return !strings.HasPrefix(p, longer) })
		if found, ok := disjointStem(below, longer); ok {
			return found, true
		}
	}
	return "", false
}
