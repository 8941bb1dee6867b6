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

// Outdated reports whether process a must yield to process b of the same node, whichever started first. If it is true
// in neither direction, the process that started later yields.
//
// It is never true in both directions, so the two do not both exit. For unrelated stores, a must be unavailable and b
// must not be. For related stores, a's version must be strictly below b's, and both directions compare the same two
// versions.
//
// It applies only where keys are not replicated (copies = 1, or "every-match"). Where they are, an outdated store is
// refilled from the other owners instead.
func Outdated(a, b *events.Info) bool {
	// Yields means that a process exits if it is outdated. Origin identifies a store and its clones, and Newest is the
	// newest version in the store. RestoredUpTo is zero unless other nodes have shown the store to be an older clone,
	// and is then the newest version that it held at that time. Unavailable means that a process serves nothing until
	// an operator acts.
	switch {
	case a.Node != b.Node, a.Cluster.Name != b.Cluster.Name, !a.Yields, !b.Yields, b.Unavailable:
		// They are no rivals, one would not act on the result, or b does not serve.
		return false
	case a.Origin != b.Origin:
		// The stores are unrelated, so their versions do not show which is the right one. Only the other nodes know
		// that: a process becomes unavailable if it has an empty data directory, but they remember that its node stored
		// keys. Even then it does not yield to another empty store (Newest is zero), which has no newer data.
		return a.Unavailable && !b.Newest.IsZero()
	case a.RestoredUpTo == b.RestoredUpTo:
		// Other nodes have not told the two stores apart, so the one with the lower Newest is behind. But if a has
		// written since its start, it may hold writes that b lacks, and its lower Newest does not prove it to be the
		// older clone.
		return !HasWritten(a) && a.Newest.Compare(b.Newest) < 0
	}

	// Writes on top of an older clone do not make it current. So such a store is compared by RestoredUpTo, and yields
	// even if it has written since its start. Any other store is exempt once it has written, as above.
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
