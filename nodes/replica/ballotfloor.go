package replica

import "dht/events"

// The ballot floor is a version that counts as promised for every key; see [promises]. Raising it stops messages that
// are still in flight, which could otherwise bring back a deleted value, or complete a quorum with a vote that was lost
// with a disk.

// RejectBallotsUpTo makes the node reject ballots and copies up to v, for every key and also after a crash. From then
// on no message, however late, changes what its store holds up to v, apart from the exceptions in
// [nodeUnderMap.acceptBounds]. It reports false if it first has to extend the [reservation], which is the durable
// bound of its promises. The caller then tries again later.
func (n *Node) RejectBallotsUpTo(v events.Version) (done bool) {
	if n.promises.bound().Compare(v) < 0 {
		n.promises.reserveUpTo(v, func(error) {})
		return false
	}

	n.promises.raise(v)
	// Votes that were decided before the floor rose may still be on their way to the disk.
	n.barrier()
	return true
}

// raiseFloorForPeer sets the ballot floor that a node has requested for its refill (see refill.go), and reports whether
// it is in effect.
func (n *Node) raiseFloorForPeer(v events.Version) bool {
	// An offer in flight may have a ballot above v, which only its proposer knew; see [ticket].
	n.ticket.revoke()
	if n.Refilling() { // it votes on nothing, and must accept old records
		return true
	}
	return n.advanceClockPast(v) == nil && n.RejectBallotsUpTo(v)
}
