package replay

import (
	"fmt"
	"maps"
	"slices"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/placement"
)

// layout holds the cluster maps that were in use at one time, the oldest first. There are several while keys are
// moving, and a record may be stored under any of them. In contrast, a [history.Layout] is one node's report that its
// maps have changed.
type layout []*placement.Map

// mapsAt returns the cluster maps that were in use at t, the oldest first. layouts has the changes of maps that each
// node has reported. The time of a change is known only to lie between its Earliest and its Latest.
//
// A map is included if any node may have used it before t. It is left out again if some node had certainly finished
// with it at least [history.Precision] before t.
func mapsAt(layouts map[string][]history.Layout, t int64) []events.Cluster {
	return mapsDuring(layouts, t, t)
}

// mapsDuring is like [mapsAt] for all times of a period.
func mapsDuring(layouts map[string][]history.Layout, from, to int64) (used []events.Cluster) {
	byEpoch := map[uint64]events.Cluster{}
	oldest := uint64(0)
	for _, changes := range layouts {
		for _, l := range changes {
			if l.Earliest >= to || len(l.Maps) == 0 {
				continue
			}

			// A node lists the earlier maps as long as keys are moving from them. needed is the lowest epoch that it
			// lists, so the node has finished with all maps before that one.
			needed := l.Maps[0].Epoch
			for _, m := range l.Maps {
				byEpoch[m.Epoch] = m
				needed = min(needed, m.Epoch)
			}
			if l.Latest <= from-precision {
				oldest = max(oldest, needed)
			}
		}
	}

	for _, epoch := range slices.Sorted(maps.Keys(byEpoch)) {
		if epoch >= oldest {
			used = append(used, byEpoch[epoch])
		}
	}
	return used
}

// everOwners returns the nodes that own key under any of the layouts.
func everOwners(layouts map[string][]history.Layout, key []byte) (names []string) {
	for _, l := range slices.Concat(slices.Collect(maps.Values(layouts))...) {
		used, _ := placement.ParseAll(l.Maps) // the node has parsed them too
		for _, m := range used {
			for _, owner := range m.Owners(key, nil) {
				names = append(names, m.NodeName(owner))
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// mayHaveStored reports whether node could own keys under any of the layouts. Otherwise it has no history of that time.
func mayHaveStored(layouts map[string][]history.Layout, node string) bool {
	couldOwn := func(m *placement.Map) bool { return m.Index(node) >= 0 && !m.StoresNothing(node) }
	for _, l := range slices.Concat(slices.Collect(maps.Values(layouts))...) {
		used, err := placement.ParseAll(l.Maps)
		if err != nil || slices.ContainsFunc(used, couldOwn) {
			return true
		}
	}
	return false
}

// errEveryMatch refuses a cluster that stores each key on every node whose rule matches it, and so has no quorums.
var errEveryMatch = fmt.Errorf("%w: with copies = \"every-match\" each owner decides for itself, so a key has no "+
	"single history; use dht dump and dht load", events.ErrRefused)

// quorums returns the smallest and the largest quorum of some maps. They differ while the number of copies changes.
func quorums(used []events.Cluster) (smallest, largest int, err error) {
	for i, m := range used {
		if m.Copies == events.EveryMatch {
			return 0, 0, errEveryMatch
		}
		q := int(m.Copies)/2 + 1
		if i == 0 || q < smallest {
			smallest = q
		}
		largest = max(largest, q)
	}
	return smallest, largest, nil
}

// nodes returns the members of all maps.
func (l layout) nodes() (names []string) {
	for _, m := range l {
		names = append(names, m.Names(nil)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// owns reports whether node owns key under any map.
func (l layout) owns(node string, key []byte) bool {
	return slices.ContainsFunc(l, func(m *placement.Map) bool {
		return slices.ContainsFunc(m.Owners(key, nil), func(owner int) bool { return m.NodeName(owner) == node })
	})
}

// missingOwners counts the owners of key that cannot supply its history. Such an owner either did not answer, and is in
// missing, or has removed the key from its history to save space, as thinned records. missingOwners counts under each
// map separately, and returns the highest count.
func (l layout) missingOwners(key []byte, missing map[string]error, thinned *thinned) (highest int) {
	if len(missing) == 0 && len(thinned.byNode) == 0 {
		return 0
	}
	for _, m := range l {
		n := 0
		for _, owner := range m.Owners(key, nil) {
			if node := m.NodeName(owner); missing[node] != nil || thinned.byNode[node].Has(key) {
				n++
			}
		}
		highest = max(highest, n)
	}
	return highest
}

// covers reports whether every possible key with prefix has a majority of owners that are not missing.
func (l layout) covers(prefix []byte, missing map[string]error) bool {
	return l[0].Needs(prefix, l[1:]).Tolerates(slices.Collect(maps.Keys(missing)))
}

// membersSince returns the nodes of all maps that were in use at time t or later.
func membersSince(layouts map[string][]history.Layout, t int64) []string {
	names := map[string]bool{}
	for _, changes := range layouts {
		for i, l := range changes {
			if i+1 < len(changes) && changes[i+1].Latest < t {
				continue
			}
			for _, m := range l.Maps {
				for _, member := range m.Nodes {
					names[member.Name] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(names))
}
