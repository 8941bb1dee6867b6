package txn

import (
	"slices"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/replica"
)

// This file pins the keys of a transaction, so that other clients cannot change them during an attempt; see
// [replica.Pins]. Ordinary reads may wait behind a pin, so the attempt uses only raw ones.

// pinAfter is the number of conflicts after which a transaction that writes pins its keys, because holds have not
// helped.
const pinAfter = 2 * lockAllAfter

// needsPins reports whether the next attempt pins its keys.
func (a *attempts) needsPins() bool {
	if a.conflicts == 0 || a.metIntent || !a.canHold() {
		return false
	}
	return a.readOnly || len(a.toHold) == maxHeld || a.conflicts >= pinAfter
}

// readPinned pins keys, waits for the transactions that have locked some of them, and is then like readAll. The caller
// must call unpin, even after an error.
func (a *attempts) readPinned(keys [][]byte, memory *footprint) (map[string]*entry, error) {
	const pollInterval = time.Millisecond
	deadline := a.node.Clock.Now().Add(replica.PinTimeout(a.node.IntentPatience()) / 2) // the rest is for the commit

	a.pinned = keys
	locked, err := a.findLocked(keys, events.OpUpdate, replica.AddPin(nil))
	for err == nil && len(locked) > 0 && a.node.Clock.Now().Before(deadline) {
		a.coordinator.Await(nil, pollInterval)
		locked, err = a.findLocked(locked, events.OpGet, events.Request{Head: true, Raw: true})
	}
	if err != nil {
		return nil, err
	}

	entries, err := a.readAll(keys, events.Request{Head: a.omitsValues, Raw: true}, memory)
	if err != nil {
		return nil, err
	}

	// Only an ordinary read has an abandoned intent resolved, so the next attempt does without pins.
	a.metIntent = slices.ContainsFunc(keys, func(key []byte) bool { return isIntent(&entries[string(key)].read) })
	if a.metIntent {
		return nil, coordinator.ErrConflict
	}
	for _, e := range entries {
		e.pinned = true
	}
	return entries, nil
}

// findLocked sends the raw read r for each of keys, and returns those that hold an intent.
func (a *attempts) findLocked(keys [][]byte, op events.Op, r events.Request) (locked [][]byte, err error) {
	err = sendEach(a.batch, a.level, keys, op, r, func(key []byte, answer events.Answer) error {
		if isIntent(&answer) {
			locked = append(locked, key)
		}
		return nil
	})
	return locked, err
}

// unpin removes the pins of readPinned. Any that it fails to remove expire.
func (a *attempts) unpin() {
	_, _ = a.findLocked(a.pinned, events.OpUpdate, replica.RemovePin(nil))
	a.pinned = nil
}

// isIntent reports whether a raw read has found an intent.
func isIntent(a *events.Answer) bool {
	return a.Status == events.StatusFound && a.Expires == events.IntentExpires
}
