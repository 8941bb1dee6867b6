package txn

import (
	"bytes"
	"slices"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/replica"
)

// This file pins the keys of a transaction, so that other clients cannot change them during an attempt; see
// [replica.Pins]. Ordinary reads may wait behind a pin, so the attempt uses only raw ones.

const (
	// pinAfter is the number of conflicts after which a transaction pins its keys, because holds have not helped.
	pinAfter = 2 * lockAllAfter
	// manyKeys is the number of keys above which holds are not tried, because they cover too few of them.
	manyKeys = 4 * maxHeld
)

// needsPins reports whether the next attempt pins its keys.
func (a *attempts) needsPins() bool {
	if a.conflicts == 0 || a.metIntent || !a.canHold() {
		return false
	}
	holdsAreTooFew := len(a.versions) > manyKeys || len(a.toHold) == maxHeld
	return a.readOnly || holdsAreTooFew || a.conflicts >= pinAfter
}

// readPinned pins keys, waits for the transactions that have locked some of them, and is then like readAll. The caller
// must remove the pins, even after an error.
func (a *attempts) readPinned(keys [][]byte, memory *footprint) (map[string]*entry, error) {
	const pollInterval = time.Millisecond
	wait := replica.PinTimeout(a.node.IntentPatience()) / 2 // the rest is for the commit
	deadline := a.node.Clock.Now().Add(wait)

	a.pinned = keys
	pinned := make(chan struct{})
	a.sendPins(replica.AddPin, func() { close(pinned) })
	a.coordinator.Await(pinned, wait) // a coordinator that hangs must not fail a read

	locked, err := a.findLocked(keys)
	for err == nil && len(locked) > 0 && a.node.Clock.Now().Before(deadline) {
		a.coordinator.Await(nil, pollInterval)
		locked, err = a.findLocked(locked)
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

// sendPins sends a request for each pinned key, and calls done when all have ended. It ignores failures, because safety
// never depends on a pin, and one that is not removed expires.
func (a *attempts) sendPins(request func(key []byte) events.Request, done func()) {
	var left atomic.Int32
	left.Store(int32(len(a.pinned)))
	a.coordinator.Coalesce(func() {
		for _, key := range a.pinned {
			// The request may outlive the transaction's buffers.
			a.coordinator.Do(events.OpUpdate, request(bytes.Clone(key)), 0, func(events.Answer, error) {
				if left.Add(-1) == 0 {
					done()
				}
			})
		}
	})
}

// findLocked returns those of keys that hold an intent.
func (a *attempts) findLocked(keys [][]byte) (locked [][]byte, err error) {
	get := events.Request{Head: true, Raw: true}
	err = sendEach(a.batch, a.level, keys, events.OpGet, get, func(key []byte, answer events.Answer) error {
		if isIntent(&answer) {
			locked = append(locked, key)
		}
		return nil
	})
	return locked, err
}

// isIntent reports whether a raw read has found an intent.
func isIntent(a *events.Answer) bool {
	return a.Status == events.StatusFound && a.Expires == events.IntentExpires
}
