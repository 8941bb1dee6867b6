package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"dht/events"
	"dht/events/eventlog"
	"dht/events/util/sleep"
)

// LogEntry appends value to the log with the given name, which must end with a slash. It also takes [TTL]. A commit may
// have several entries for one log.
func LogEntry(log, value []byte, opts ...Option) Entry {
	return newEntry(events.UpdateLog, log, value, opts)
}

// Position is a reader's place in a log. Its JSON form is a request on dht.any.read.
//
// To act on each entry exactly once, store the entry's position in the conditional commit that has the effect.
type Position struct {
	Log   string `json:"prefix"`
	After *int64 `json:"after,omitempty"` // the number of the last entry read; nil begins with the oldest that is kept
	Sum   string `json:"sum,omitempty"`   // identifies that entry, so that a rewind is noticed
}

// LogRecord is an entry that was read from a log.
type LogRecord struct {
	Number int64
	Time   time.Time // of its commit
	Key    []byte
	Value  []byte
	Next   Position // where to go on after it
}

// LogGapError reports that entries have expired or were deleted before they were read.
type LogGapError struct {
	Missed int64
	Next   Position // where to go on without them
}

func (e *LogGapError) Error() string {
	last := *e.Next.After
	if e.Missed == 1 {
		return fmt.Sprintf("entry %d of the log %q has expired or was deleted", last, e.Next.Log)
	}
	return fmt.Sprintf("entries %d to %d of the log %q have expired or were deleted", last-e.Missed+1, last, e.Next.Log)
}

// ErrLogRewound reports that an undo or a restore has taken back the entry that a reader has read last, or that
// the log has never had it.
var ErrLogRewound = errors.New("the position is not in the log")

const (
	// logWait is how long a node waits for an entry before the client asks again.
	logWait = 2 * time.Second
	// reportOutageAfter is how long [Client.Log] repeats a failed read before it yields the error.
	reportOutageAfter = 10 * time.Second
)

// Log yields the entries after from in order, and waits for further ones until ctx is done.
//
// The iterator continues after two kinds of error: a [*LogGapError], and that of an outage, which it yields once in ten
// seconds. Any other ends it, such as [ErrLogRewound].
func (c *Client) Log(ctx context.Context, from Position) iter.Seq2[LogRecord, error] {
	return func(yield func(LogRecord, error) bool) {
		r := logCursor{client: c, position: from, yield: yield}
		healthyAt := time.Now()
		for failures := 0; ctx.Err() == nil; {
			more, err := r.readPage(ctx, logWait)
			switch {
			case ctx.Err() != nil, err == nil && !more:
				return
			case err == nil:
				failures = 0
				healthyAt = time.Now()
				continue
			case !c.isTransient(err):
				yield(LogRecord{}, err)
				return
			case time.Since(healthyAt) >= reportOutageAfter:
				if !yield(LogRecord{}, err) {
					return
				}
				healthyAt = time.Now()
			}

			_ = sleep.For(ctx, retryPause(failures)) // the loop notices the end
			failures++
		}
	}
}

// ReadLog is like [Client.Log], but ends once it has yielded the entries that exist when it begins. Any error but a
// [*LogGapError] ends it too.
func (c *Client) ReadLog(ctx context.Context, from Position) iter.Seq2[LogRecord, error] {
	return func(yield func(LogRecord, error) bool) {
		r := logCursor{client: c, position: from, yield: yield}
		var end int64
		for {
			more, err := r.readPage(ctx, 0)
			if err != nil {
				yield(LogRecord{}, err)
				return
			}

			end = cmp.Or(end, r.last)
			if after := r.position.After; !more || (after != nil && *after >= end) {
				return
			}
		}
	}
}

// logCursor yields the entries of a log, page by page.
type logCursor struct {
	client   *Client
	position Position
	last     int64 // the log's last number, as of the latest page
	yield    func(LogRecord, error) bool
}

// logPage is the reply on dht.any.read.
type logPage struct {
	pollHead
	Entries []struct {
		Number  int64  `json:"number"`
		At      int64  `json:"at"`
		Sum     string `json:"sum"`
		Value   string `json:"value"`
		Value64 []byte `json:"value64"`
		Omitted bool   `json:"omitted"`
	} `json:"entries"`
	Last   int64    `json:"last"`
	Next   Position `json:"next"`
	Missed int64    `json:"missed"`
}

// readPage yields the next entries, or a gap. Without an error, it reports whether the caller wants more.
func (r *logCursor) readPage(ctx context.Context, wait time.Duration) (more bool, err error) {
	request := struct {
		Position
		Wait int64 `json:"wait"`
	}{r.position, wait.Milliseconds()}
	var page logPage
	if _, err := r.client.poll(ctx, events.OpRead, request, wait, &page); err != nil {
		return false, err
	}
	r.last = page.Last

	switch {
	case page.Subcode == events.SubcodeLogGap:
		r.position = page.Next
		return r.yield(LogRecord{}, &LogGapError{Missed: page.Missed, Next: page.Next}), nil
	case page.Subcode == events.SubcodeLogRewound:
		return false, fmt.Errorf("%w: %w: %s", events.ErrRefused, ErrLogRewound, page.Error)
	case page.Code != "":
		return false, page.err()
	}

	for _, e := range page.Entries {
		record := LogRecord{
			Number: e.Number,
			Time:   time.UnixMilli(e.At),
			Key:    eventlog.Key([]byte(r.position.Log), e.Number),
			Value:  append(e.Value64, e.Value...),
			Next:   Position{Log: r.position.Log, After: &e.Number, Sum: e.Sum},
		}
		if e.Omitted {
			stored, err := r.client.Get(ctx, record.Key)
			if errors.Is(err, events.ErrNotFound) || (err == nil && eventlog.Sum(stored.Value) != e.Sum) {
				return true, nil // the next page tells what has happened
			} else if err != nil {
				return false, err
			}
			_, record.Value = eventlog.Decode(stored.Value)
		}

		r.position = record.Next
		if !r.yield(record, nil) {
			return false, nil
		}
		if ctx.Err() != nil {
			return false, ctx.Err()
		}
	}
	r.position = page.Next
	return true, nil
}
