package members

import (
	"cmp"
	"errors"
	"time"

	"dht/events"
)

// A rival is another process with this node's name, such as one on a clone of its disk. Each compares its own info
// ([events.Info]) with the other's, and both must reach the same conclusion about which one stops.

// ErrOutdated reports that another process has this node's name and more current data, as when this one was started
// from a clone of its disk. It accompanies [events.ErrNameTaken].
var ErrOutdated = errors.New("with newer data: leave this one stopped, " +
	"or move its data directory away and add the machine under another name")

// Outdated reports whether process a must yield to process b of the same node, whichever started first. It is never
// true in both directions. If it is true in neither, the process that started later yields.
//
// It applies where no other node has copies. With several copies, an outdated store is refilled instead.
func Outdated(a, b *events.Info) bool {
	// Yields means that a process exits if it is outdated. Origin identifies a store and its copies, and Newest is the
	// newest version in it. RestoredUpTo is zero unless other nodes have shown the store to be an older copy, and is
	// then the newest version that it held at that time.
	switch {
	case a.Node != b.Node, a.Cluster.Name != b.Cluster.Name, !a.Yields, !b.Yields, b.Unavailable:
		// They are no rivals, one would not act on the result, or b does not serve.
		return false
	case a.Origin != b.Origin: // unrelated stores: only the other nodes know which is the right one
		return a.Unavailable && !b.Newest.IsZero()
	case a.RestoredUpTo == b.RestoredUpTo:
		return !HasWritten(a) && a.Newest.Compare(b.Newest) < 0
	}

	// Writes on top of an older copy do not make it current.
	isBehind := cmp.Or(a.RestoredUpTo, a.Newest).Compare(cmp.Or(b.RestoredUpTo, b.Newest)) < 0
	return isBehind && (!a.RestoredUpTo.IsZero() || !HasWritten(a))
}

// HasWritten reports whether a process has stored a write since it started. Its ID is a version from its start.
func HasWritten(i *events.Info) bool { return i.Newest.Compare(i.ID) > 0 }

// NoteRival records that an outdated process with this node's name has answered.
func (t *Table) NoteRival(now time.Time) { t.rivalSeen.Store(&now) }

// RivalIsLeaving reports whether an outdated process may still be answering requests or handing over its writes. It
// learns of this node within a heartbeat.
func (t *Table) RivalIsLeaving(now time.Time) bool {
	seen := t.rivalSeen.Load()
	return seen != nil && now.Sub(*seen) < t.Timeout(2*events.BeatEvery, now)
}
