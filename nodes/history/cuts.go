package history

import (
	"bytes"
	"cmp"
	"slices"
)

// Separators end the folders of a key. A folder is a prefix that ends with one of them, such as "app/" or "app/user:".
const Separators = "/:"

// Folder returns key up to and including the first separator after its first n bytes. If there is no such separator, it
// returns the first n bytes.
func Folder(key []byte, n int) []byte { return key[:n+bytes.IndexAny(key[n:], Separators)+1] }

// Parent returns the innermost folder of key, which is empty if it has none.
func Parent(key []byte) []byte { return key[:bytes.LastIndexAny(key, Separators)+1] }

// SharedLength returns the length of the common prefix of two keys.
func SharedLength[K string | []byte](a, b K) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// Cut is a set of keys whose lines a node has removed from its older history, because they took too much space.
type Cut struct {
	Name  []byte `json:"name64"`
	Scope Scope  `json:"scope"`
}

// Scope says which keys the name of a [Cut] stands for. Each scope includes the lower ones.
type Scope int

const (
	ScopeKey      Scope = iota // the key with that name
	ScopeSiblings              // the keys that begin with the name, and have no separator after it
	ScopePrefix                // all keys that begin with the name
)

// Has reports whether key is in the set.
func (c Cut) Has(key []byte) bool {
	rest, ok := bytes.CutPrefix(key, c.Name)
	switch c.Scope {
	case ScopeKey:
		return ok && len(rest) == 0
	case ScopeSiblings:
		return ok && !bytes.ContainsAny(rest, Separators)
	}
	return ok
}

// Intersect returns the keys that are in both sets, and reports whether there are any.
func (c Cut) Intersect(other Cut) (Cut, bool) {
	// The sets overlap only if the cut with the shorter name includes the key that the other cut is named after.
	if len(c.Name) > len(other.Name) {
		c, other = other, c
	}
	return Cut{Name: other.Name, Scope: min(c.Scope, other.Scope)}, c.Has(other.Name)
}

func (c Cut) contains(other Cut) bool { return c.Scope >= other.Scope && c.Has(other.Name) }

// Cuts is a union of cuts.
type Cuts []Cut

// Has reports whether any of the cuts has key.
func (cs Cuts) Has(key []byte) bool {
	return slices.ContainsFunc(cs, func(c Cut) bool { return c.Has(key) })
}

// Cuts are tested for every line and sent with pages, so their number and length are limited.
const (
	maxCuts    = 256
	maxCutName = 128
	maxSimilar = 16 // more cuts than this that are alike suggest generated keys, of which more will follow
)

// Simplify returns a short, sorted list that has all keys of cs, and few others.
func (cs Cuts) Simplify() Cuts {
	cs = slices.Clone(cs)
	for i, c := range cs {
		if len(c.Name) > maxCutName {
			cs[i] = cover(c.Name[:maxCutName], cs[i:i+1])
		}
	}

	cs = cs.withoutNested()
	// Replace many cuts in one folder by their common prefix.
	cs = cs.merge(maxSimilar, func(c Cut) ([]byte, bool) { return Parent(c.Name), c.Scope != ScopePrefix })

	// If there are still too many cuts, merge those that share their first n bytes, for ever smaller n. The first pass
	// merges only groups of more than maxSimilar cuts. The second pass merges any two.
	for _, tolerated := range []int{maxSimilar, 1} {
		for n := maxCutName; n > 0 && len(cs) > maxCuts; n-- {
			cs = cs.merge(tolerated, func(c Cut) ([]byte, bool) { return c.Name[:min(n, len(c.Name))], len(c.Name) >= n })
		}
	}
	return cs
}

// merge replaces each group that has more than the tolerated number of cuts by a single cut. groupOf returns the name
// of a cut's group, or false to leave the cut alone. cs must be sorted.
func (cs Cuts) merge(tolerated int, groupOf func(Cut) (name []byte, ok bool)) Cuts {
	groups := map[string]Cuts{}
	for _, c := range cs {
		if name, ok := groupOf(c); ok {
			groups[string(name)] = append(groups[string(name)], c)
		}
	}

	for _, group := range groups {
		if len(group) <= tolerated {
			continue
		}
		// The group is sorted, so the common prefix of its first and last name is that of all.
		prefix := group[0].Name[:SharedLength(group[0].Name, group[len(group)-1].Name)]
		cs = append(cs, cover(prefix, group))
	}
	return cs.withoutNested()
}

// cover returns a cut that is named prefix and contains all of cuts. Their names must begin with prefix. Its scope is
// ScopeSiblings if that is enough, and otherwise ScopePrefix.
func cover(prefix []byte, cuts Cuts) Cut {
	siblings := Cut{Name: prefix, Scope: ScopeSiblings}
	if slices.ContainsFunc(cuts, func(c Cut) bool { return !siblings.contains(c) }) {
		return Cut{Name: prefix, Scope: ScopePrefix}
	}
	return siblings
}

// withoutNested sorts cs in place, and removes the cuts that others contain.
func (cs Cuts) withoutNested() Cuts {
	// In this order, a cut follows all those that contain it.
	slices.SortFunc(cs, func(a, b Cut) int { return cmp.Or(bytes.Compare(a.Name, b.Name), cmp.Compare(b.Scope, a.Scope)) })

	kept := cs[:0]
	var enclosing Cuts // the kept cuts whose names are prefixes of the current one
	for _, c := range cs {
		enclosing = slices.DeleteFunc(enclosing, func(e Cut) bool { return !bytes.HasPrefix(c.Name, e.Name) })
		if !slices.ContainsFunc(enclosing, func(e Cut) bool { return e.contains(c) }) {
			kept = append(kept, c)
			enclosing = append(enclosing, c)
		}
	}
	return kept
}
