package txn

import "dht/events"

// This file gives the writes of each transaction of a client a common label in history; see [events.Transaction].
//
// One commit may hold several of those: the members of a group, and the units of a Redis pipeline. It stores only the
// last value of each key, so transactions that write the same key cannot be undone separately, and share a label.

// noteWrite adds e to the current unit.
func (v *View) noteWrite(e *entry) {
	if current := v.endedUnits + 1; e.unit != current {
		e.unit = current
		v.unit = append(v.unit, e.key)
	}
}

// EndUnit separates the writes so far from later ones, for a [Txn.Do] that runs several transactions of a client. It
// invalidates all savepoints.
func (v *View) EndUnit() {
	if len(v.unit) > 1 {
		v.units = append(v.units, v.unit)
		v.unit = nil
	}
	v.EndBulkUnit()
}

// EndBulkUnit is like [View.EndUnit] for writes that need not be undone together, such as the deletes of one DEL.
func (v *View) EndBulkUnit() {
	v.unit = v.unit[:0]
	v.endedUnits++
}

// linkUnits joins the entries of each unit of t, which has succeeded on v.
func linkUnits(t *Txn, v *View, entries map[string]*entry) {
	v.EndUnit()
	// The undo of a load must not stop at a key that an application has written since.
	if t.batch.Author.Command() == events.KindLoad {
		return
	}

	for _, keys := range v.units {
		root := entries[string(keys[0])].root()
		for _, key := range keys {
			entries[string(key)].root().link = root
		}
	}
}

// root returns the entry that represents all that are linked with e.
func (e *entry) root() *entry {
	for e.link != nil && e.link != e {
		e.link = e.link.link
		e = e.link
	}
	return e
}

// label adds their transactions to the authors of the linked entries.
func label(keys [][]byte, entries map[string]*entry) {
	changed := map[*entry][]*entry{} // by root
	for _, key := range keys {
		// History does not list a key that was absent before and after.
		if e := entries[string(key)]; e.link != nil && (e.read.Status == events.StatusFound || !e.record.Deleted) {
			changed[e.root()] = append(changed[e.root()], e)
		}
	}

	for _, linked := range changed {
		if len(linked) < 2 {
			continue
		}

		isExpiring := true
		for _, e := range linked {
			isExpiring = isExpiring && e.involvesTTL()
		}
		t := events.NewTransaction(linked[0].record.Version, len(linked), isExpiring)
		for _, e := range linked {
			e.author = e.author.In(t)
		}
	}
}

// involvesTTL reports whether the key had a TTL before the commit, or has one after it.
func (e *entry) involvesTTL() bool {
	had := e.read.Status == events.StatusFound && e.read.Expires != 0
	return had || (!e.record.Deleted && e.record.Expires != 0)
}
