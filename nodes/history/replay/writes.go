package replay

import (
	"fmt"
	"math"
	"slices"

	"dht/events"
	"dht/nodes/history"
	"dht/nodes/placement"
)

// Writes tells which keys were written or deleted after some time.
type Writes struct {
	since   int64
	expiry  int64 // the same time on the expiry clock
	keys    map[string]*keyWrites
	layout  layout // the maps at that time and now
	quorum  int
	missing map[string]error
	thinned thinned // the keys that nodes have removed from their history
}

// keyWrites holds the newest records of one key from before and after the time [Writes.since], without their keys and
// values. The history does not have the exact time of a write, only a [history.Interval]. A record counts as before the
// time if its interval had ended by then, and otherwise as after it.
type keyWrites struct {
	before    events.Record // the newest record before the time
	value     events.Record // the newest value after it
	tombstone events.Record // the newest tombstone after it
	deletedBy int64         // on the expiry clock, the time by which the first such tombstone was stored

	authored events.Version // of the newest record with an author; a copy has none
	undone   bool           // that author is an undo
}

// WritesSince reads the history of the selected keys from a time until now.
func (c Cluster) WritesSince(since int64, sel Selection) (*Writes, error) {
	w := &Writes{since: since, expiry: c.expiryAt(since), keys: map[string]*keyWrites{}}
	// Start a margin (window) before the time, because the nodes write their marks independently. Besides the lines,
	// the scan collects in layouts which cluster maps each node has used, and when.
	scan := c.newScan(history.Query{From: since - window, To: math.MaxInt64, Keys: sel.Keys, Prefix: sel.Prefix}, w.add)
	scan.run(c.Nodes)
	if len(scan.layouts) == 0 {
		return nil, noAnswer(scan.missing)
	}

	// The owners under both the map of that time and the present one may have seen writes.
	then := mapsAt(scan.layouts, since)
	used := slices.Concat(then, mapsAt(scan.layouts, math.MaxInt64))
	var err error
	w.quorum, _, err = quorums(used)
	if err != nil {
		return nil, err
	}
	w.layout, err = placement.ParseAll(used)
	if err != nil {
		return nil, err
	}

	// Also scan the owners that are not in c.Nodes, because they have left the cluster since.
	scan.run(w.layout.nodes())
	w.missing = scan.missing
	w.thinned = scan.thinned
	// With Unconfirmed, only the current owners have to answer, so drop the maps of the earlier time. Those owners
	// have taken over the last write of each key.
	if sel.Unconfirmed {
		w.layout = w.layout[len(then):]
	}
	return w, nil
}

func (w *Writes) add(_ string, page *history.Page) error {
	for _, line := range page.Lines {
		// Neither a dropped key nor a transaction's lock is a write.
		if !line.Known() || line.IsIntent() {
			continue
		}

		key := w.keys[string(line.Key)]
		if key == nil {
			key = &keyWrites{deletedBy: math.MaxInt64}
			w.keys[string(line.Key)] = key
		}
		if line.Author != "" && line.Version.Compare(key.authored) > 0 {
			key.authored = line.Version
			key.undone = isUndo(line.Author)
		}

		newest := &key.value
		if line.Latest <= w.since {
			newest = &key.before
		} else if isTombstone(&line.Record) {
			newest = &key.tombstone
			key.deletedBy = min(key.deletedBy, storedBy(line.Interval))
		}
		if line.Version.Compare(newest.Version) > 0 {
			*newest = line.Record
			newest.Key = nil
			newest.Value = nil
		}
	}
	return nil
}

// storedBy estimates when a change was stored at the latest, on the expiry clock. A crash leaves the last changes
// without their authors, and extends their interval to the restart. A delete among them must not pass for an expiry.
func storedBy(in history.Interval) int64 {
	return min(in.Latest, in.Earliest+precision) + in.Offset
}

// Has reports whether a key may have been written or deleted after the time, even if it has the same value again.
// Neither an expiry nor copying a record to another node is a write. Has fails if too few of the key's owners have
// answered.
func (w *Writes) Has(name []byte) (bool, error) {
	if w.mayMiss(name, w.missing, &w.thinned) {
		cause := w.thinned.explain(Selection{Keys: [][]byte{name}}, w.missing)
		return false, fmt.Errorf("look for later writes of %.64q: %w", name, cause)
	}
	key := w.keys[string(name)]
	if key == nil {
		return false, nil
	}

	// At several copies, the read of an expired value stores a tombstone. Unlike most deletes, it has no author.
	expiredBy := key.deletedBy
	if key.authored.Compare(key.before.Version) > 0 {
		expiredBy = w.expiry
	}

	// A newer record is a write, with two exceptions: a copy of the earlier record, and a tombstone for a value that
	// had already expired.
	isWrite := func(r *events.Record) bool {
		return r.Version.Compare(key.before.Version) > 0 && !repeats(&key.before, r, expiredBy)
	}
	return isWrite(&key.value) || isWrite(&key.tombstone), nil
}

// mayMiss reports whether a scan may lack a write of a key. A write is stored on a quorum of the key's owners, so it
// can be missed only if that many have not answered, or have removed the key from their history.
func (w *Writes) mayMiss(name []byte, missing map[string]error, thinned *thinned) bool {
	n := w.layout.missingOwners(name, missing, thinned)
	return n > 0 && n >= w.quorum
}

// undone returns the keys that an undo may have written last. w may be nil.
func (w *Writes) undone() map[string]bool {
	if w == nil {
		return nil
	}

	names := map[string]bool{}
	for name, key := range w.keys {
		if key.undone {
			names[name] = true
		}
	}
	return names
}
