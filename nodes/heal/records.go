package heal

import (
	"slices"

	"dht/events"
	"dht/nodes/settings"
)

// A removal is the automatic removal of a node that has stayed down. Its record is kept in the cluster's settings,
// which spread to all nodes. A user acknowledges the record, and the nodes close it when the removed node is a member
// again. In the names of these settings, each prefix is followed by the removed node's name.
const (
	settingPrefix = "healed/" // the value is its record
	// The value is the epoch of the removal that was acknowledged. It is a separate setting because the last writer of
	// a setting wins, and nodes may close the record at the same time.
	acknowledgedPrefix = "acknowledged/"
)

// Removals returns the records in the cluster's settings, ordered by node.
func Removals(s *settings.Store) (list []events.Removal) {
	for _, name := range slices.Sorted(slices.Values(s.Names(settingPrefix))) {
		var r events.Removal
		if s.Get(name, &r) {
			var epoch uint64
			r.Acknowledged = s.Get(acknowledgedPrefix+r.Node, &epoch) && epoch == r.Epoch
			list = append(list, r)
		}
	}
	return list
}

// SaveRemoval replaces the record of r's node. It never withdraws the acknowledgment of a removal.
func SaveRemoval(s *settings.Store, r events.Removal) error {
	if r.Acknowledged {
		if err := s.Set(acknowledgedPrefix+r.Node, r.Epoch); err != nil {
			return err
		}
	}
	r.Acknowledged = false
	return s.Set(settingPrefix+r.Node, r)
}
