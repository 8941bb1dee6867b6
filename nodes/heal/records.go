package heal

import (
	"slices"

	"dht/events"
	"dht/nodes/settings"
)

// settingPrefix precedes the node's name in the name of its record.
const settingPrefix = "healed/"

// Removals returns the records in the cluster's settings, ordered by node.
func Removals(s *settings.Store) (list []events.Removal) {
	for _, name := range slices.Sorted(slices.Values(s.Names(settingPrefix))) {
		var r events.Removal
		if s.Get(name, &r) {
			list = append(list, r)
		}
	}
	return list
}

// SaveRemoval replaces the record of r's node.
func SaveRemoval(s *settings.Store, r events.Removal) error { return s.Set(settingPrefix+r.Node, r) }
