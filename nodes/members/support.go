package members

import (
	"cmp"
	"fmt"
	"slices"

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

// AllSupport is like [Table.Supports] for all other nodes of the maps in use. For the features of
// [feature.AmongOwners], it ignores the nodes that store nothing under all those maps.
func (v *View) AllSupport(f feature.Feature) bool { return v.common.Has(f) }

// featuresOf returns the features of another node. The caller holds mu.
func (t *Table) featuresOf(name string) feature.Set {
	if t.hasNotAnswered(name) {
		return feature.Assumed
	}
	return t.members[name].features
}

// commonFeatures returns the features for which [View.AllSupport] is to hold in v. The caller holds mu.
func (t *Table) commonFeatures(v *View) feature.Set {
	common := feature.All
	for _, name := range v.others() {
		features := t.featuresOf(name)
		// Otherwise a laptop that has been off since this node started would disable these features.
		if !v.mayOwnKeys(name) {
			features |= feature.AmongOwners
		}
		common &= features
	}
	return common
}

// mayOwnKeys reports whether a node may own keys under a map in use.
func (v *View) mayOwnKeys(name string) bool {
	if v.Earlier == nil && !v.HandoverDone() { // the earlier maps are unknown
		return true
	}
	owns := func(m *placement.Map) bool { return m.Index(name) >= 0 && !m.StoresNothing(name) }
	return owns(v.Map) || slices.ContainsFunc(v.Earlier, owns)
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
