package nodes

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"dht/events"
	"dht/nodes/placement"
)

// What nodes ask of each other to keep copies alike: which records does this one hold of
// the keys that the asker owns? Repair compares them with the asker's own.

// scanPage is how many records are looked at between two moments in which others may write.
const scanPage = 1024

// Walk calls each with what is recorded here, tombstones too and without values, in the
// order of the keys: behind after, up to upTo unless that is nil, and only of keys for
// which owned is true of the indices of their owners. It looks at most records, unless
// each ends it before by returning false; last is the last key looked at, and more says
// that there is more. What damage hides is passed over.
func (n *Node) Walk(after, upTo []byte, most int, owned func(owners []int) bool,
	each func(*events.Record) bool) (last []byte, more bool, err error) {
	wanted := keysOf(n.Map(), owned)
	for last = after; most > 0; {
		records, left, err := n.Store.Scan(last, min(most, scanPage))
		if err != nil && events.CodeOf(err) != events.ErrCorrupt {
			return last, true, fmt.Errorf("look through the records of %s: %w", n.Name, err)
		}
		most -= len(records)
		for i := range records {
			r := &records[i]
			if upTo != nil && bytes.Compare(r.Key, upTo) > 0 {
				return upTo, false, nil
			}
			if wanted(r.Key) && !each(r) {
				return last, true, nil
			}
			last = r.Key
		}
		if more = left; !left || len(records) == 0 {
			return last, false, nil
		}
	}
	return last, more, nil
}

// keysOf makes a condition on owners one on keys. Where every node owns every key, the
// answer is always the same, and no key need be hashed.
func keysOf(m *placement.Map, owned func(owners []int) bool) func(key []byte) bool {
	room := make([]int, 0, 8)
	if int(m.Copies()) == m.Len() {
		same := owned(m.Owners([]byte("any"), nil))
		return func([]byte) bool { return same }
	}
	return func(key []byte) bool { return owned(m.Owners(key, room[:0])) }
}

// OwnedByBoth is true of keys that two nodes own, by their indices.
func OwnedByBoth(a, b int) func(owners []int) bool {
	return func(owners []int) bool { return slices.Contains(owners, a) && slices.Contains(owners, b) }
}

// Digest sums up records, so that nodes which hold the same need not list them. It is 16
// bytes long. Tombstones up to gone, which one of the two may have forgotten, are left out.
func (n *Node) Digest(with int, after, upTo []byte, most int, gone events.Version) (
	sum, last []byte, more bool, err error) {
	all, now := sha256.New(), n.ExpiryNow()
	last, more, err = n.Walk(after, upTo, most, OwnedByBoth(with, n.Map().Index(n.Name)), func(r *events.Record) bool {
		if !r.Gone(gone, now) {
			_, _ = all.Write(r.Version[:])
			_, _ = all.Write(r.Key)
		}
		return true
	})
	return all.Sum(nil)[:16], last, more, err
}

// Drop forgets records that their owners by m have by now, unless they have changed here or
// another map is in force. It leaves no tombstones.
func (n *Node) Drop(m *placement.Map, records []events.Record) error {
	changes := make([]events.Change, len(records))
	for i := range records {
		version := records[i].Version
		changes[i] = events.Change{Key: records[i].Key, Blind: true,
			Decide: func(current events.Record) (events.Record, bool) {
				return events.Record{}, current.Version == version && !current.Corrupt && n.writeMap.Load() == m
			}}
	}
	if len(changes) == 0 {
		return nil
	}
	done := make(chan error, 1)
	n.Store.Apply(changes, func(err error) { done <- err })
	if err := <-done; err != nil {
		return fmt.Errorf("drop records that belong elsewhere: %w", err)
	}
	if s, now := n.current.Load(), n.ExpiryNow(); s.Map == m {
		for i := range records {
			if records[i].Live(now) {
				s.dropped.Add(1)
			}
		}
	}
	return nil
}

// AddRepairBacklog counts for [events.Info] the records that were found to be missing somewhere; fewer
// than none are not looked after any more.
func (n *Node) AddRepairBacklog(found int) { n.repair.left.Add(int64(found)) }

// RecordRepaired counts records that are not missing any more.
func (n *Node) RecordRepaired(records int, bytes int64) {
	n.AddRepairBacklog(-records)
	n.repair.done.Add(int64(records))
	n.repair.bytes.Add(bytes)
}

// MisplacedRecords is how many records here belong to other nodes, tombstones included.
func (n *Node) MisplacedRecords() int { return n.current.Load().misplacedRecords }

// Clean reports whether no other node needs what is recorded here from before its map.
func (n *Node) Clean() bool { return n.current.Load().clean }

// MarkRepaired notes that by map m the owners have everything that is recorded here. The next survey
// goes by that.
func (n *Node) MarkRepaired(m events.MapID) { n.repaired.Store(&m) }

// compareDigest answers an asker's digest of what both own: unchanged when this node's is
// the same, else found; up to where this node may have forgotten tombstones; and, as before,
// how far its clock has come for good.
func (n *snapshot) compareDigest(r *events.Request) []events.Answer {
	asker, err := n.requester(events.OpDigest, r)
	if err != nil {
		return []events.Answer{n.Refuse(err)}
	}
	forgotten := n.PurgedUpTo()
	sum, _, more, err := n.Digest(asker, r.After, r.UpTo, maxCompared, later(r.Version, forgotten))
	if err != nil {
		return []events.Answer{n.Refuse(err)}
	}
	a := n.answer(events.StatusFound)
	if !more && bytes.Equal(sum, r.Value) {
		a.Status = events.StatusUnchanged
	}
	a.Version, a.Before = forgotten, n.ClockWatermark()
	return []events.Answer{a}
}

const (
	maxCompared    = 16_384 // records, for one digest
	maxListed      = 2048   // records that are looked at for one list: clients wait meanwhile
	recordsTrailer = 4 << 10
	recordStatus   = len(`"status":"deleted",`)
)

// records lists the heads of what is recorded here of keys that the asker owns, and is
// newer than the request's version. The last answer says how far that goes, as its key; how far
// this node's clock has come, as before; when it was refilled, as its version; and absent as long as it has promised
// nothing to anybody.
func (n *snapshot) records(r *events.Request) []events.Answer {
	asker, err := n.requester(events.OpRecords, r)
	if err != nil {
		return []events.Answer{n.Refuse(err)}
	}
	var answers []events.Answer
	room := cmp.Or(int(r.Room), defaultListBytes) - recordsTrailer
	theirs := func(owners []int) bool { return slices.Contains(owners, asker) }
	upTo, more, err := n.Walk(r.After, r.UpTo, maxListed, theirs, func(record *events.Record) bool {
		if record.Version.Compare(r.Version) <= 0 {
			return true
		}
		if room -= events.ListedSize(record.Key) + recordStatus; room < 0 {
			return false
		}
		answers = append(answers, head(record))
		return true
	})
	last := n.answer("")
	if err != nil {
		last = n.Refuse(err)
	}
	last.Key, last.More, last.Before = upTo, more, n.Clock.Next()
	if at := n.refilled.Load(); at != nil {
		last.Version = *at
	}
	if last.Code == "" && n.promises.isEmpty() {
		last.Status = events.StatusAbsent
	}
	return append(answers, last)
}

// requester is the index of the node that asks for records.
func (n *snapshot) requester(op events.Op, r *events.Request) (int, error) {
	if err := n.checkMap(op, r); err != nil {
		return 0, err
	}
	asker := n.Map.Index(r.To)
	if asker < 0 {
		return 0, fmt.Errorf("%w: the map has no node %q that could ask for records", events.ErrBadRequest, r.To)
	}
	return asker, nil
}

// head is one record in a list.
func head(r *events.Record) events.Answer {
	a := events.Answer{Key: r.Key, Version: r.Version, Expires: r.Expires, Status: events.StatusFound}
	if r.Deleted {
		a.Status = events.StatusDeleted
	}
	return a
}
