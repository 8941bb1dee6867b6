package nodes

import (
	"time"

	"dht/events"
)

// Begin has values end from now on, see [events.Calendar]. It is called when the others had time to be heard, and
// before the node answers.
func (n *Node) Begin() {
	n.Calendar.Begin(n.members.Dates(n.Clock.Now()), n.Store.Ended())
	n.Store.End(n.Date(), func(error) {}) // some may have while the node was down
}

// Date is the time by which values end.
func (n *Node) Date() time.Time { return n.Calendar.Now() }

// saysDate is the date for others; none before it has begun.
func (n *Node) saysDate() int64 {
	if n.Calendar.Begun().IsZero() {
		return 0
	}
	return n.Date().UnixMilli()
}

// Expires is when the value ends that r writes: a time to live begins now.
func (n *Node) Expires(r *events.Request) int64 {
	expires := r.Expires
	if r.TTL > 0 {
		expires = n.Date().UnixMilli() + r.TTL
	}
	if expires == events.IntentExpires && !r.Raw { // a user's value must never pass for an intent
		expires++
	}
	return expires
}

// hearClocks lets the date go by the clocks of all nodes.
func (n *Node) hearClocks(now time.Time) {
	n.Calendar.Hear(append(n.members.Clocks(now), now.Round(0)), n.Map().Len())
}

// ended calls then when it is durable that what has ended by now has ended: nobody hears that something is gone which
// a restart with a clock that is behind would bring back. Where keys have several copies a tombstone says so, see
// package coordinator.
func (n *snapshot) ended(then func()) {
	n.Store.End(n.Date(), func(error) { then() }) // a full disk keeps nobody from reading
}

// tellsEnd reports whether one of the answers to gets says that a value has ended.
func (n *snapshot) tellsEnd(answers []events.Answer) bool {
	if n.replicated() {
		return false
	}
	for i := range answers {
		if answers[i].HasEnded() {
			return true
		}
	}
	return false
}
