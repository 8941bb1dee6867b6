package repair

import (
	"context"

	"dht/events"
)

// expect counts what this node lacks of what some others hold, each record once, before any of it is copied: people
// read the figure to know whether another node may go. since is what it has of each of them already. What cannot be
// counted shows when it is copied. It returns those that have nothing newer.
func (r *Repair) expect(ctx context.Context, since map[string]events.Version) (same []string) {
	var room [8]int
	// Several hold most records: the first of them in the key's order counts it.
	counts := func(name string, key []byte) bool {
		for _, owner := range r.by.Owners(key, room[:0]) {
			if _, asked := since[r.by.NodeName(owner)]; asked {
				return r.by.NodeName(owner) == name
			}
		}
		return false
	}
	for _, name := range r.others() {
		floor, asked := since[name]
		if !asked {
			continue
		}
		newer := false
		_, err := r.list(ctx, name, nil, nil, floor, func(theirs []events.Answer) error {
			found := 0
			for _, key := range r.older(theirs) {
				if newer = true; counts(name, key) {
					found++
				}
			}
			r.expected += found
			r.Node.AddRepairBacklog(found)
			return nil
		})
		if err == nil && !newer {
			same = append(same, name)
		}
	}
	return same
}

// found counts records that are about to be copied, but for those that were expected.
func (r *Repair) found(records int) {
	known := min(r.expected, records)
	r.expected -= known
	r.Node.AddRepairBacklog(records - known)
}

// expectNothing forgets what has not come: others have copied it, or written something newer.
func (r *Repair) expectNothing() {
	r.Node.AddRepairBacklog(-r.expected)
	r.expected = 0
}
