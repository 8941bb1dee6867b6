package tcp

import (
	"fmt"

	"golang.org/x/sync/semaphore"

	"dht/events"
)

// A few bytes of commands can read or create megabytes of values, so transactions and scripts count what they hold.
const (
	maxStepBytes    = 64 << 20         // that one attempt may read, and again that it may write
	freeStepBytes   = 2 << 20          // of each attempt, which never depend on other clients
	sharedStepBytes = 2 * maxStepBytes // for all attempts of a node, beyond their free bytes
)

var (
	errStepTooLarge = fmt.Errorf("%w: a transaction or a script may read %d bytes and write as many; nothing was done",
		events.ErrTooLarge, maxStepBytes)
	errStepMemory = fmt.Errorf("%w: other transactions are using this node's memory; nothing was done", events.ErrBusy)
)

// footprint is the memory that one attempt to commit holds.
type footprint struct {
	shared        *semaphore.Weighted
	read, written int
	reserved      int   // of shared
	err           error // the first limit that was exceeded; the attempt must be abandoned
}

// add counts more bytes. written is negative when a value shrinks.
func (f *footprint) add(read, written int) error {
	f.read, f.written = f.read+read, f.written+written
	switch missing := f.read + f.written - freeStepBytes - f.reserved; {
	case f.err != nil:
	case max(f.read, f.written) > maxStepBytes:
		f.err = errStepTooLarge
	case missing <= 0:
	case f.shared.TryAcquire(int64(missing)): // waiting while holding some could deadlock
		f.reserved += missing
	default:
		f.err = errStepMemory
	}
	return f.err
}

func (f *footprint) release() { f.shared.Release(int64(f.reserved)) }
