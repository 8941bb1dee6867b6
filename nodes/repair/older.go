package repair

import (
	"context"
	"slices"

	"dht/events"
	"dht/nodes/reconcile"
)

// A node that finds its data directory outdated sets that aside, and refills an empty one from the other nodes. If
// those have done the same, the directories that were set aside hold the only copies.

// anew is the set of nodes that started with an empty data directory when this one did. A record that they lack was
// not necessarily deleted.
type anew map[string]bool

// note processes the last answer of a node's listing of all its records, which describes that node's store. run is the
// ID of this process, and so a version from when it started.
func (a anew) note(name string, last *events.Answer, run events.Version) {
	a[name] = a[name] || last.Status == events.StatusAbsent || last.Version.Compare(run) > 0
}

// salvage restores records from this node's set-aside data directory if no other node can have them. That happens
// when the other owners were outdated too, as after every machine was restored from a backup.
func (r *Repair) salvage(ctx context.Context, others anew) error {
	if r.Older == nil || r.by.Copies() < 2 {
		return nil
	}

	const together = 32 // each may have a long value
	var some []reconcile.Entry
	flush := func() error {
		_, err := r.store(ctx, r.self, some)
		some = nil
		return err
	}

	err := r.Older(func(record events.Record) error {
		owners := r.by.Names(r.by.Owners(record.Key, nil))
		// An owner that has kept its data is authoritative: if it lacks the record, that was deleted.
		known := slices.ContainsFunc(owners, func(name string) bool { return name != r.Node.Name && !others[name] })
		mine, err := r.Node.Store.Get(record.Key)
		if known || !slices.Contains(owners, r.Node.Name) || err != nil || record.Version.Compare(mine.Version) <= 0 {
			return err
		}

		some = append(some, reconcile.Entry{Record: record})
		if len(some) < together {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}
