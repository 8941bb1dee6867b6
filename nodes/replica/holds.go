package replica

import (
	"slices"
	"time"

	"dht/events"
)

// Holds lists the transactions that hold a key. The node that orders the key's writes keeps it in memory. It is not
// safe for concurrent use, and the zero value has no holder.
//
// A hold lets a transaction that has had a conflict commit before the key changes again. It begins with a read, in that
// read's turn among the writes; see [events.Request.Reserve]. It ends with the holder's next raw update of the key, or
// after a short time. Safety never depends on it. While a key is held:
//
//   - Ordinary requests wait.
//   - The lock of another transaction fails, unless that is older than all holders. It must not wait instead, since
//     its transaction may have locked another key that a holder waits for.
//   - The request for another hold waits, but only for older holders. So a transaction can request all its holds at
//     once without deadlock, and the oldest of several contenders wins.
//
// A transaction's age is its [events.Request.Priority]. One without a priority is younger than all that have one.
type Holds struct {
	holders []holder
	granted int  // counts the holds so far
	closed  bool // a holder has left while others remain
}

// holder is one transaction's hold.
type holder struct {
	priority events.Version
	shared   bool // see [events.Request.Shared]
	number   int  // lets a timer end only its own hold
}

// isOlder reports whether the transaction with priority a goes before that with b.
func isOlder(a, b events.Version) bool { return !a.IsZero() && (b.IsZero() || a.Compare(b) < 0) }

// Any reports whether the key is held.
func (h *Holds) Any() bool { return len(h.holders) > 0 }

// Blocks reports whether r, which is not raw, has to wait.
func (h *Holds) Blocks(r *events.Request) bool { return h.Any() && !h.Admits(r) }

// Admits reports whether r requests a hold that it may have beside the current holders, ahead of the waiting requests.
func (h *Holds) Admits(r *events.Request) bool {
	if !h.Any() || !r.Reserve || r.Priority.IsZero() {
		return false
	}

	overtakes := false
	for _, other := range h.holders {
		isAhead := isOlder(other.priority, r.Priority)
		canShare := other.shared && r.Shared
		if isAhead && !canShare {
			return false
		}
		overtakes = overtakes || !isAhead
	}

	// If younger readers could join for ever, their overlapping holds would starve the writers.
	return overtakes || !h.closed
}

// Refuses reports whether the raw update r counts as a failed condition, provided that the key holds no intent.
func (h *Holds) Refuses(r *events.Request) bool {
	isConditionalWrite := r.If != "" && r.Update != events.UpdateRead
	isAhead := func(other holder) bool { return isOlder(other.priority, r.Priority) }
	return r.Raw && isConditionalWrite && slices.ContainsFunc(h.holders, isAhead)
}

// Begin adds the hold that r requests, and returns a function that ends it. The caller must call that after a while,
// because the holder's node may fail.
func (h *Holds) Begin(r *events.Request) (expire func()) {
	h.granted++
	number := h.granted
	h.holders = append(h.holders, holder{priority: r.Priority, shared: r.Shared, number: number})
	return func() { h.remove(func(other holder) bool { return other.number == number }) }
}

// End ends the hold of the transaction that has sent the raw update r, if it has one.
func (h *Holds) End(r *events.Request) {
	h.remove(func(other holder) bool { return other.priority == r.Priority })
}

func (h *Holds) remove(isEnded func(holder) bool) {
	before := len(h.holders)
	h.holders = slices.DeleteFunc(h.holders, isEnded)
	if len(h.holders) < before {
		h.closed = h.Any()
	}
}

// HoldTimeout returns how long the hold of a transaction with a priority lasts at most, given how long an intent may
// block requests and the round trip between the nodes. That is enough to wait for another transaction's commit on a
// further key, and leaves the delayed requests most of their time.
func HoldTimeout(patience, roundTrip time.Duration) time.Duration {
	return min(patience/2+8*roundTrip, patience)
}

const (
	// keysPerPeriod is how many keys a transaction can lock within the ordinary timeouts, with a wide margin.
	keysPerPeriod = 1024
	// maxPeriods is enough for as many keys as a primary can name.
	maxPeriods = 32
)

// Periods returns the factor by which the timeouts of a transaction grow with the number of its keys.
func Periods(keys int) int { return min(1+keys/keysPerPeriod, maxPeriods) }

// ExpireHold calls expire when the hold that r has requested is over. That is after one period for most transactions.
// The further [Periods] of a larger one end early if a node is lost, which may be the holder's.
func (n *Node) ExpireHold(r *events.Request, period time.Duration, after func(time.Duration, func()), expire func()) {
	begun := n.Clock.Now()
	left := Periods(int(r.Keys))

	var endPeriod func()
	endPeriod = func() {
		left--
		if left > 0 && !n.members.LostSince(begun, n.Clock.Now()) {
			after(period, endPeriod)
			return
		}
		expire()
	}
	after(period, endPeriod)
}
