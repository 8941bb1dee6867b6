package members

import (
	"cmp"
	"fmt"

	"dht/events"
	"dht/events/feature"
	"dht/nodes/placement"
)

// Supports reports whether another node has announced a feature. For one that has not been heard, see
// [feature.Assumed].
func (t *Table) Supports(name string, f feature.Feature) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.featuresOf(name).Has(f)
}

// AllSupport is like [Table.Supports] for all other nodes of the maps in use.
func (v *View) AllSupport(f feature.Feature) bool { return v.common.Has(f) }

// featuresOf returns the features of another node. The caller holds mu.
func (t *Table) featuresOf(name string) feature.Set {
	if t.hasNotAnswered(name) {
		return feature.Assumed
	}
	return t.members[name].features
}

// commonFeatures returns the features that all the named nodes have. The caller holds mu.
func (t *Table) commonFeatures(names []string) feature.Set {
	common := feature.All
	for _, name := range names {
		common &= t.featuresOf(name)
	}
	return common
}

// CheckSupport returns [events.ErrRefused] if next uses a feature that a member's release lacks. If strict is set, a
// member that has never described itself counts as lacking it. Nodes that join are not in the table; the client checks
// those.
func (t *Table) CheckSupport(next *placement.Map, strict bool) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	current := t.next.Map
	check := func(f feature.Feature, what string, names []string) error {
		for _, name := range names {
			isMember := name != t.self.Name && current.Index(name) >= 0
			counts := strict || !t.hasNotAnswered(name)
			if isMember && counts && !t.featuresOf(name).Has(f) {
				return fmt.Errorf("%w: %s needs support from every node, and %s is down or runs an older release",
					events.ErrRefused, what, name)
			}
		}
		return nil
	}

	return cmp.Or(check(feature.HashTags, "hash_tags", current.NeedHashTags(next)),
		check(feature.Confinement, `a rule with "nothing" or "only"`, current.NeedConfinement(next)))
}
