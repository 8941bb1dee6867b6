package quorum

import (
	"fmt"
	"slices"
	"time"

	"dht/events"
)

// MaxMovingRead limits a read that consults both the owners of a key and the nodes from which it is moving.
//
// A slower read could find nothing at the owners before the record arrives there, and nothing at the earlier owner
// after that has dropped it. The earlier owner therefore keeps a copied record for longer than this, and the reader
// discards the answers after this time.
const MaxMovingRead = 4 * time.Second

// IsLate reports whether a read has exceeded [MaxMovingRead]. It also looks at the wall clock, because the monotonic
// clock stops while a machine sleeps.
func IsLate(begun, now time.Time) bool {
	return max(now.Sub(begun), now.Round(0).Sub(begun.Round(0))) > MaxMovingRead
}

// errLate makes the caller repeat the read, as it does after a change of the map.
var errLate = fmt.Errorf("%w: the key was being moved, and the read took too long to be certain; try again",
	events.ErrStaleMap)

// mayHaveMissed reports whether a record may have moved past the answers so far: an earlier owner holds nothing, and
// the read is so late that it may have dropped the record after the owners answered.
func (t *Tally) mayHaveMissed() bool {
	holdsNothing := func(name string) bool { return t.answer(name).Status == events.StatusNotStored }
	return t.q.Late != nil && slices.ContainsFunc(t.earlierOwners(), holdsNothing) && t.q.Late()
}
