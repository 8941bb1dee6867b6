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
}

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
	records := map[string]versions{}
	q := history.Query{From: s.at - window, To: sel.Undo.Until.UnixMilli() + window, Keys: sel.Keys, Prefix: sel.Prefix}
	scan := c.newScan(q, func(node string, page *history.Page) error {
		for i := range page.Lines {
			if l := &page.Lines[i]; l.Known() && !l.IsIntent() {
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
		s.noteUndo(sel.Undo, name, foldCopies(vs), quorum-len(scan.missing))
	}
	return nil
}

// noteUndo examines the records of one key. Of several writes, an undo reverts the last ones, back to a value of
// somebody else. A record with fewer than minHolders is from a write that has failed.
func (s *state) noteUndo(u *Undo, name string, vs versions, minHolders int) {
	found := false
	for i, v := range slices.Backward(vs) {
		switch {
		case v.first().Latest <= s.at:
			return

		case u.selects(v) && !found:
			found = true
			left := v.Writing()
			if isTombstone(&v.Record) {
				left = events.Version{}
			}
			u.Found(v.Key, left, i < len(vs)-1)

		case found && !u.selects(v) && len(v.holders) >= minHolders:
			s.key(v.Key)
			s.replaced[name] = v
			return
		}
	}
}
