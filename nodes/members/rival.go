package members

import (
	"cmp"
	"errors"
	"time"

	"dht/events"
)

// A rival is another process with this node's name, usually one that was started on a clone of its disk. One of the two
// must exit. They do not negotiate: each calls [Outdated] with its own info and the other's, so both reach the same
// result. These fields of [events.Info] decide:
//
//   - Yields is set if the process exits when it is outdated. That is so only where keys are not replicated (copies =
//     1, or "every-match"). Elsewhere an outdated store is refilled from the other owners instead.
//   - Unavailable is set if the process serves nothing until an operator acts. That is so, for example, if it has an
//     empty data directory, and other nodes remember that it stored keys.
//   - Origin is the ID of the store, which a clone shares.
//   - Newest is the newest version in the store.
//   - RestoredUpTo is set once other nodes have shown that the store is an old clone. It is the newest version that the
//     store held at that time.

// ErrOutdated reports that another process has this node's name and more current data, as when this one was started
// from a clone of its disk. It accompanies [events.ErrNameTaken].
var ErrOutdated = errors.New("with newer data: leave this one stopped, " +
	"or move its data directory away and add the machine under another name")

// Outdated reports whether process a must exit because its rival b has more current data. It is never true in both
// directions, so the two do not both exit. If it is true in neither, the process that started later exits.
func Outdated(a, b *events.Info) bool {
	areRivals := a.Node == b.Node && a.Cluster.Name == b.Cluster.Name
	if !areRivals || !a.Yields || !b.Yields {
		return false
	}

	// An original that lacks the writes of its clone waits as an older copy, but still displaces the clone.
	mayBeOriginal := a.Origin == b.Origin && !b.RestoredUpTo.IsZero()

	switch {
	case b.Unavailable && !mayBeOriginal:
		return false
	case a.Origin != b.Origin:
		// The stores are unrelated, so their versions do not show which is the right one. a exits only if it cannot
		// serve, and b has some data.
		return a.Unavailable && !b.Newest.IsZero()
	case a.RestoredUpTo == b.RestoredUpTo:
		// Other nodes have not told the two stores apart.
		return isIdleBelow(a, b.Newest)
	case a.RestoredUpTo.IsZero():
		// Only b is known to be an old clone. Its later writes do not make it current, so they do not count.
		return isIdleBelow(a, b.RestoredUpTo)
	default:
		// a is known to be an old clone, so its later writes neither count nor keep it running.
		return a.RestoredUpTo.Compare(cmp.Or(b.RestoredUpTo, b.Newest)) < 0
	}
}

// isIdleBelow reports whether the store of a process ends before v, and has taken no write since the process started.
// After such a write it may hold data that its rival lacks, so a lower version would not prove it to be outdated.
func isIdleBelow(i *events.Info, v events.Version) bool {
	return !HasWritten(i) && i.Newest.Compare(v) < 0
}

// HasWritten reports whether a process has stored a write since it started. Its ID is a version from its start.
func HasWritten(i *events.Info) bool { return i.Newest.Compare(i.ID) > 0 }

// NoteRival records that an outdated rival has answered.
func (t *Table) NoteRival(now time.Time) { t.rivalSeen.Store(&now) }

// RivalIsLeaving reports whether an outdated rival may still be answering requests or handing over its writes. The
// rival learns of this node within one heartbeat interval, and then exits. The wait allows for two intervals.
func (t *Table) RivalIsLeaving(now time.Time) bool {
	seen := t.rivalSeen.Load()
	return seen != nil && now.Sub(*seen) < t.Timeout(2*events.BeatEvery, now)
}
