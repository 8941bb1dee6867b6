package store

import (
	"context"
	"errors"

	"dht/events"
	"dht/nodes/store/index"
	"dht/nodes/store/segment"
)

// Log is where a [Journal]'s records stand durably, in the order in which they were decided: the
// segments of a folder, see [Open], or what [New] is given. One goroutine at a time calls its methods,
// but for Read and Ready, which anybody may at any time until Close.
//
// An error that wraps [events.ErrReadOnly] says that there is no room: nothing has changed, and it is tried
// again. After another one the journal writes nothing any more, and asks the process to end, see
// [Journal.Failed]; [events.ErrUnknown] says that the batch may stand nevertheless. What waits for others ends
// with its context, a while after the journal was told to close.
type Log interface {
	// Owner reads whose log it is: of nobody, when it is new.
	Owner(ctx context.Context) (Ownership, error)
	// Note makes durable whose log it is, and what else is said there.
	Note(ctx context.Context, o Ownership) error
	// Load gives all that stands to j, see [Journal.Replay], and makes the log ready to be appended to.
	Load(ctx context.Context, j *Journal) error

	// Begin makes sure that the log is still this process's, and has room for a batch.
	Begin(ctx context.Context) error
	// Append makes a batch durable, and says of each entry where it stands. After a crash, Load must find all
	// atomic entries of the batch or none.
	Append(ctx context.Context, batch []Entry) error
	// Probe tries whether there is room again, where there was none.
	Probe(ctx context.Context) error
	// Full reports why the log has no room for values, although the last delete or note may have succeeded.
	Full() error
	// Rest leaves the log as others may read it: nothing was written for a while.
	Rest() error

	// Current says why what was read from the log may not be what stands any more: another process may write there.
	// It is asked before each read, and must not wait.
	Current() error
	// Read returns the record of key that stands at a place. It is [ErrMoved] when it stands elsewhere by now.
	Read(key []byte, at segment.Place) (events.Record, error)
	// Ready says why nothing can be written, nil when it can.
	Ready() error

	// Tidy says that more tombstones may go than before, see [Journal.Horizon]. It must not block.
	Tidy()
	// Finish ends what the log does in the background, and notes how far it reaches: nothing more is appended.
	Finish()
	// Close lets go of everything.
	Close() error
}

// ErrGone says that the log is not there any more. Nothing is written then, but reads go on: perhaps the process has
// the only copy that is left.
var ErrGone = errors.New("the journal is gone")

// ErrMoved says that a record is looked for where it stood before a merge.
var ErrMoved = errors.New("the record has moved")

// Entry is a record on its way into a log.
type Entry struct {
	Record  events.Record
	Dropped bool          // the key is forgotten; the record only says which, and the version that stood
	Atomic  bool          // see [events.Change]
	At      segment.Place // where it stands: for Append to say

	hash   uint64    // of the key
	ref    index.Ref // where the index had it, 0 when it did not
	before int       // the entry before it in the batch with the same hash, or -1
}

// hasTransaction reports whether several entries of a batch are atomic.
func hasTransaction(batch []Entry) bool {
	n := 0
	for i := 0; i < len(batch) && n < 2; i++ {
		if batch[i].Atomic {
			n++
		}
	}
	return n == 2
}

// Line is the entry as a line of a segment.
func (e *Entry) line() segment.Line {
	l := segment.Line{Record: e.Record, Synced: segment.NoMark}
	if e.Dropped {
		l.Kind = segment.KindDrop
	}
	return l
}
