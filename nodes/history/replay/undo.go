package replay

import (
	"math"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/history"
)

// This file adjusts a past [state], the values of keys at the time s.at, for the undo of one author's writes. A
// [version] is one record of a key, and its holders are the nodes that stored it. A holder knows only that it did so
// between two marks (notes of the time in its journal), at Earliest and Latest. v.first() is the holder with the lowest
// Latest, and v counts as written after the state if that Latest is after s.at.

// Undo selects the writes of one author between the time of a past state and Until. The state is what a restore to that
// time brings back. For each key that the author wrote, the state then has the value that the author replaced, even if
// somebody else wrote that value after the state's time.
type Undo struct {
	// Author is a command, a connection or [events.Anonymous]. An author that has only a login selects the writes of
	// that login that are not part of a command.
	Author events.Author
	Until  time.Time

	// Found is called for each key that the author wrote, before the first record of the state is delivered. version is
	// the version of the author's last value, or zero after a delete. overwritten reports that the history that was
	// read has a later write of the key.
	Found func(key []byte, version events.Version, overwritten bool)

	// Later, if not nil, holds the writes since Until, and requires Reinstated. Reinstated is called instead of Found
	// for a key whose later writes have been undone, so that a write of the author is current again. version is then
	// the version that the last undo wrote, or zero if that undo deleted the key.
	Later      *Writes
	Reinstated func(key []byte, version events.Version)
}

// selects reports whether v is one of the writes to undo, provided that it is later than the past state.
func (u *Undo) selects(v *version) bool {
	return v.first().Earliest < u.Until.UnixMilli() && standsFor(u.Author, v.Author)
}

// standsFor reports whether an [Undo.Author] includes the author of a write.
func standsFor(selector, author events.Author) bool {
	switch {
	case selector == events.Anonymous:
		return author == ""
	case selector.Operation() != "":
		return author.Operation() == selector.Operation()
	}
	return author.Command() == "" && author.Login() == selector.Login()
}

// readUndo finds the writes of sel.Undo, and notes the replaced records that are newer than the state.
func (s *state) readUndo(c Cluster, sel Selection) error {
	u := sel.Undo
	// Each node writes its marks independently, so the query needs a margin of window on each side.
	end := u.Until.UnixMilli() + window
	q := history.Query{From: s.at - window, To: end, Keys: sel.Keys, Prefix: sel.Prefix}

	// undone has the keys whose last write may be an earlier undo, which may have brought back a value of the author.
	// For these keys, keep the lines up to the present. For the other keys stop at end, because their later lines might
	// not fit in memory.
	undone := u.Later.undone()
	if len(undone) > 0 {
		q.To = math.MaxInt64
	}

	records := map[string]versions{}
	scan := c.newScan(q, func(node string, page *history.Page) error {
		for i := range page.Lines {
			l := &page.Lines[i]
			needed := l.Earliest <= end || undone[string(l.Key)]
			if needed && l.Known() && !l.IsIntent() {
				records[string(l.Key)] = records[string(l.Key)].with(node, l)
			}
		}
		return nil
	})
	scan.run(c.Nodes)
	scan.run(membersSince(scan.layouts, s.at)) // some may have left the cluster
	if len(scan.layouts) == 0 {
		return noAnswer(scan.missing)
	}

	quorum, _, err := quorums(slices.Concat(mapsAt(scan.layouts, s.at), mapsAt(scan.layouts, math.MaxInt64)))
	if err != nil {
		return err
	}

	s.replaced = map[string]*version{}
	for name, vs := range records {
		vs = foldCopies(vs)
		report := u.Found
		// Earlier undos can be followed only if the scan cannot have missed a write of the key.
		if undone[name] && !u.Later.mayMiss([]byte(name), scan.missing, &scan.thinned) {
			vs, report = s.skipReverted(u, vs)
		}
		// An acknowledged write is on a quorum of nodes. The nodes that did not answer may be among those, so require
		// that many fewer holders.
		s.noteUndo(u, report, name, vs, quorum-len(scan.missing))
	}
	return nil
}

// foundFunc is the type of [Undo.Found].
type foundFunc = func(key []byte, version events.Version, overwritten bool)

// skipReverted checks whether earlier undos have made a write of the author current again; see [lineage]. If so, it
// returns the key's records up to that write, and a function that calls u.Reinstated. Otherwise it returns all records,
// and u.Found.
func (s *state) skipReverted(u *Undo, vs versions) (versions, foundFunc) {
	var writes lineage
	for _, v := range vs {
		writes = writes.with(v.Author, v.first().Latest)
	}

	for _, i := range writes.reinstated() {
		if vs[i].first().Latest > s.at && u.selects(vs[i]) {
			current := vs[len(vs)-1].left()
			return vs[:i+1], func(key []byte, _ events.Version, _ bool) { u.Reinstated(key, current) }
		}
	}
	return vs, u.Found
}

// left returns the version that clients see after v, which is zero after a delete.
func (v *version) left() events.Version {
	if isTombstone(&v.Record) {
		return events.Version{}
	}
	return v.Writing()
}

// noteUndo examines the records of one key, the newest first, back to the time of the state. It reports the author's
// last write. An undo reverts that write, and the author's writes directly before it. If those writes replaced a record
// that is newer than the state, noteUndo saves that record in s.replaced. A record that fewer than minHolders nodes
// have stored is from a failed write, and does not count as the replaced one.
func (s *state) noteUndo(u *Undo, report foundFunc, name string, vs versions, minHolders int) {
	found := false
	for i, v := range slices.Backward(vs) {
		switch {
		case v.first().Latest <= s.at:
			return

		case u.selects(v) && !found:
			found = true
			report(v.Key, v.left(), i < len(vs)-1)

		case found && !u.selects(v) && len(v.holders) >= minHolders:
			// Add the key to the state if it is missing, so that the key can be selected.
			s.key(v.Key)
			s.replaced[name] = v
			return
		}
	}
}
