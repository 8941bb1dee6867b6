package store

import (
	"errors"
	"syscall"

	"dht/events"
	"dht/nodes/store/segment"
)

// errClass classifies a disk error by its effect on the journal.
type errClass int

const (
	classOK    errClass = iota
	classFull           // nothing changed; read-only until there is space
	classRetry          // out of file descriptors, or the log is busy; retry
	classFatal          // the state on disk is unknown; stop writing
)

// classify returns the class of any I/O error. A failed sync ([segment.ErrNotDurable]) is always fatal. The kernel may
// have discarded the dirty pages, so a second sync could succeed although the data is lost.
func classify(err error) errClass {
	switch {
	case err == nil:
		return classOK
	case errors.Is(err, segment.ErrNotDurable):
		return classFatal
	case errors.Is(err, errNumbers), errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT),
		errors.Is(err, syscall.EFBIG), errors.Is(err, events.ErrReadOnly), writeProtected(err):
		return classFull
	case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE), errors.Is(err, events.ErrBusy):
		return classRetry
	}
	return classifyOS(err)
}

// noSpace reports whether err may go away when space is freed on the disk. That is not so for the other errors of
// classFull: a read-only disk or log, a limit on file sizes, and exhausted segment numbers.
func noSpace(err error) bool {
	return classify(err) == classFull && !writeProtected(err) && !errors.Is(err, syscall.EFBIG) &&
		!errors.Is(err, errNumbers) && !errors.Is(err, events.ErrReadOnly)
}

// errNumbers reports that segment numbers have overflowed.
var errNumbers = errors.New("segment numbers are exhausted: dump the records and load them into a new data directory")
