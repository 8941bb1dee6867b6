package coordinator

import (
	"bytes"
	"fmt"
	"slices"

	"dht/events"
	"dht/events/intent"
)

// An intent is stored as a value, and so has the same size limit. A secondary's holds the old and the new value. The
// primary's holds the names of all keys, but can do with one value at a time; see [intent.Intent.Halved]. This file
// chooses the primary so that all fit, and refuses the transaction if they do not.

const (
	// roomForValues is what certainly fits into an intent beside its other fields.
	roomForValues = events.MaxValue - 8<<10
	// bytesPerName is what the primary's intent needs for each secondary, beside its name.
	bytesPerName = len(`{"key":"","size":0}` + "\n")
)

func (c Change) valueBytes() int { return len(c.Read.Value) + len(c.Write.Value) }

// sortLockSet puts the primary first, and the secondaries in the order of their keys.
//
// The primary is the lowest key, unless the sizes demand another. Transactions that write the same keys then have the
// same primary, so only one of them goes on to lock the others.
func sortLockSet(lockSet []Change) {
	slices.SortFunc(lockSet, func(a, b Change) int { return bytes.Compare(a.Write.Key, b.Write.Key) })

	names := 0
	smallest, largest := 0, 0
	for i := range lockSet {
		names += bytesPerName + len(lockSet[i].Write.Key)
		if lockSet[i].valueBytes() < lockSet[smallest].valueBytes() {
			smallest = i
		}
		if lockSet[i].valueBytes() > lockSet[largest].valueBytes() {
			largest = i
		}
	}

	primary := 0
	switch c := &lockSet[largest]; {
	case c.valueBytes() > roomForValues && min(len(c.Read.Value), len(c.Write.Value)) > 0:
		primary = largest
	case lockSet[0].valueBytes()+names > roomForValues:
		primary = smallest
	}

	first := lockSet[primary]
	copy(lockSet[1:], lockSet[:primary])
	lockSet[0] = first
}

// storedSize returns the length of the intent's value, or 0 if that is certainly within the limit.
func storedSize(in intent.Intent) int {
	if !in.MayExceed(events.MaxValue) {
		return 0
	}
	return len(in.Encode())
}

// checkSize returns an error if the intent of a secondary is too large to be stored.
func (in *keyIntent) checkSize() error {
	if size := storedSize(in.Intent); size > events.MaxValue {
		return in.tooLargeError(size)
	}
	return nil
}

// fitPrimary halves the intent of the primary if it is too large, and returns an error if that is not enough.
func (in *keyIntent) fitPrimary() error {
	committed := in.Intent
	committed.State = intent.Committed
	if storedSize(committed) <= events.MaxValue { // the name of no other state is longer
		return nil
	}

	size := max(storedSize(in.Halved()), storedSize(committed.Halved()))
	switch {
	case size <= events.MaxValue && in.State == intent.Pending:
		in.isHalved = true
		return nil
	case max(len(in.Undo.Value), len(in.Redo.Value)) > events.MaxValue/2:
		return in.tooLargeError(size)
	}
	return fmt.Errorf("%w: a transaction stores the names of its %d keys together, %d bytes, and the limit is %d; "+
		"nothing was done, write fewer keys at a time",
		events.ErrTooLarge, 1+len(in.Secondaries), size, events.MaxValue)
}

func (in *keyIntent) tooLargeError(size int) error {
	return fmt.Errorf("%w: a transaction needs %d bytes to lock %.64q with its values, and the limit is %d; "+
		"nothing was done, write this key by itself", events.ErrTooLarge, size, in.key, events.MaxValue)
}
