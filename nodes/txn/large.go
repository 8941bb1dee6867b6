package txn

import (
	"bytes"
	"slices"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/replica"
)

// A transaction is large if it has more keys than a group may have. If it sent requests for all of them while another
// one has them locked, thousands of requests would wait at once, and starve the transaction that they wait for.
//
// So a large transaction goes through its keys in the order in which they are locked, a part at a time, and stops at
// the first part that is busy. Its first part is only the lowest key. If another transaction has the same keys, that is
// its primary, which it locks first and releases last.

func isLarge(keys [][]byte) bool { return len(keys) > MaxGroupKeys }

// inLockOrder returns the keys of a large transaction sorted. Any others keep their order, on which
// [Txn.OrderSuffices] relies.
func inLockOrder(keys [][]byte) [][]byte {
	if !isLarge(keys) {
		return keys
	}
	return slices.SortedFunc(slices.Values(keys), bytes.Compare)
}

// partsOf divides keys into those that are requested together.
func partsOf(keys [][]byte) [][][]byte {
	if !isLarge(keys) {
		return [][][]byte{keys}
	}
	return slices.AppendSeq([][][]byte{keys[:1]}, slices.Chunk(keys[1:], keysPerPart))
}

const keysPerPart = 1024

// awaitLowest waits until the first of keys is not locked, unless they are too few to be worth the round trip. It
// returns [coordinator.ErrConflict] if that takes too long, and leaves any other error to the read of all keys.
func (a *attempts) awaitLowest(keys [][]byte) error {
	if len(keys) <= keysPerPart {
		return nil
	}

	a.batch.Reset()
	route := a.batch.Route
	a.batch.Route = events.RouteInner
	defer func() { a.batch.Route = route }()
	_, err := do(a.batch, ReadLevel(a.level), events.OpGet, events.Request{Key: keys[0], Head: true})
	if replica.IsLocked(err) {
		return coordinator.ErrConflict
	}
	return nil
}
