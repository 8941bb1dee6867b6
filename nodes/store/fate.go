package store

import (
	"errors"
	"syscall"

	"dht/events"
	"dht/nodes/store/segment"
)

// fate is what becomes of the journal after an error of the disk.
type fate int

const (
	fateFine fate = iota
	fateFull      // nothing has changed, and it may be written to again: read-only until then
	fateWait      // the process has no descriptor left, or others are waited for: it is tried again
	fateStop      // what the disk holds is not known any more
)

// fateOf sorts every error of a write, a sync, a truncation, a renaming, an
// opening: here and nowhere else. What a failed sync says why does not matter:
// the system may have thrown away what it could not write, and the next sync of
// the same file would succeed.
func fateOf(err error) fate {
	switch {
	case err == nil:
		return fateFine
	case errors.Is(err, segment.ErrNotDurable):
		return fateStop
	case errors.Is(err, errNumbers), errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT),
		errors.Is(err, syscall.EFBIG), errors.Is(err, events.ErrReadOnly), writeProtected(err):
		return fateFull
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE), errors.Is(err, events.ErrBusy):
		return fateWait
	}
	return systemFate(err)
}

// noSpace reports whether err may go away when space is freed on the disk.
func noSpace(err error) bool {
	return fateOf(err) == fateFull && !writeProtected(err) && !errors.Is(err, syscall.EFBIG) &&
		!errors.Is(err, errNumbers) && !errors.Is(err, events.ErrReadOnly)
}

// errNumbers is that the last segment has the highest number there is.
var errNumbers = errors.New("segment numbers are exhausted: dump the records and load them into a new data directory")
