package replay

import (
	"math"
	"slices"
	"time"

	"dht/events"
	"dht/nodes/history"
)

// Undo selects the writes of one author between the time of a past state and Until. For their keys, that state has the
// values that they have replaced, even if others wrote those after its time.
type Undo struct {
	// Author is a command, a connection or [events.Anonymous]. A mere login stands for its writes outside of commands.
	Author events.Author
	Until  time.Time

	// Found is called for each of these keys, before the first record. version is that of the author's last value, or
	// zero after a delete. overwritten reports that another write followed at once.
	Found func(key []byte, version events.Version, overwritten bool)

	// Later, if not nil, holds the writes since Until, and requires Reinstated. That is called instead of Found if
	// undos have brought back a write of the author. version is that of the last undo, or zero if it deleted the key.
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
	end := u.Until.UnixMilli() + window
	q := history.Query{From: s.at - window, To: end, Keys: sel.Keys, Prefix: sel.Prefix}

	// undone has the keys whose last write may be an earlier undo, which may have brought back a value of the author.
	// For these keys, keep the lines up to the present. All later lines of the other keys might not fit in memory.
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
		s.noteUndo(u, report, name, vs, quorum-len(scan.missing))
	}
	return nil
}

// foundFunc is the type of [Undo.Found].
type foundFunc = func(key []byte, version events.Version, overwritten bool)

// skipReverted returns the records of a key up to the write of the author that undos have brought back (see [lineage]),
// or else all. It also returns the function that reports the key.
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

// noteUndo examines the records of one key, the newest first. It reports the author's last write. An undo reverts that
// and the author's writes directly before it. If they have replaced a record that is newer than the past state,
// noteUndo saves it in s.replaced. A record with fewer than minHolders is from a write that has failed.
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
			s.key(v.Key)
			s.replaced[name] = v
			return
		}
	}
}
