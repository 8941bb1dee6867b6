package replica

import (
	"time"

	"dht/events"
)

// RejectBallotsUpTo makes the node reject ballots and copies up to v, for every key and also after a crash. From then
// on no message, however late, changes what its store holds up to v. It reports false if it first has to extend the
// durable reservation; the caller then tries again later.
func (n *Node) RejectBallotsUpTo(v events.Version) (done bool) {
	if n.promises.bound().Compare(v) < 0 {
		n.promises.reserveUpTo(v, func(error) {})
		return false
	}
	n.promises.raise(v)
	n.barrier()
	return true
}

// raiseFloorForPeer sets the ballot floor that a refilling node has requested, and reports whether it is in effect.
func (n *Node) raiseFloorForPeer(v events.Version) bool {
	n.ticket.revoke()
	if n.Refilling() { // it votes on nothing, and must accept old records
		return true
	}
	return n.Clock.Admit(time.Time{}, v) == nil && n.RejectBallotsUpTo(v)
}
