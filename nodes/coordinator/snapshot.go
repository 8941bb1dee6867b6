package coordinator

import (
	"slices"

	"dht/events"
	"dht/nodes/peers"
)

// Gets of several keys are a snapshot if all their values were current at one moment. A second quorum read shows that,
// but takes another round trip. Where two owners are a quorum, the first read is enough if:
//
//  1. The local node owns all keys, and its records are the same before and after the read.
//  2. One other owner is asked for all keys, and reads them at one moment; see [events.MaxAtomicReads].
//  3. The two owners agree on every key.
//
// At the moment of step 2, a quorum holds each record. A newer record that was chosen by then would be on one of them.
//
// An owner reads a longer message in parts, from first to last. The gets are then no snapshot, but have taken effect in
// their order.

// GetTogether calls get, which must reset b, submit a get for each of keys, and read the outcomes. It reports whether
// those are a snapshot or, if orderSuffices is set, have at least taken effect in the order of keys. If not, they are
// ordinary outcomes.
func (b *Batch) GetTogether(keys [][]byte, orderSuffices bool, get func()) (isConsistent bool) {
	limit := events.MaxAtomicReads
	if orderSuffices {
		limit = peers.MaxRequests
	}
	if len(keys) < 2 || len(keys) > limit || !b.coord.Node.Map().Copies().Replicated() {
		get()
		return false
	}

	before := b.coord.localBallots(keys)
	b.PrefersOneOwner = true
	get()
	b.PrefersOneOwner = false

	if len(b.items) != len(keys) || !b.hasAskedOneOtherOwner() {
		return false
	}
	for i := range b.items {
		if b.agreed(&b.items[i]) == nil {
			return false
		}
	}
	return slices.Equal(before, b.coord.localBallots(keys))
}

// hasAskedOneOtherOwner reports whether each item has gone to the local node, and in one message to one other node.
func (b *Batch) hasAskedOneOtherOwner() bool {
	if len(b.groups) != 2 || slices.ContainsFunc(b.items, func(q batchItem) bool { return q.need != 2 }) {
		return false
	}

	// The local node is asked first, if it is an owner. Only a connection is sure not to split a message.
	first, second := b.groups[0], b.groups[1]
	return first.nodeIndex == b.roster.self && second.node.IsReliable()
}

// localBallots returns the ballots of the local records of keys, which are zero for those that cannot be read.
func (c *Coordinator) localBallots(keys [][]byte) []events.Version {
	ballots := make([]events.Version, len(keys))
	withoutValue := func(int, int) bool { return false }
	c.Node.Store.GetAll(keys, withoutValue, func(i int, r events.Record, _ error) { ballots[i] = r.Version })
	return ballots
}
