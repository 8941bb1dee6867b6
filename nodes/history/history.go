// Package history defines what a node reports about its past: the lines of its journal, with the times at which they
// were stored. Package store/archive answers these queries, and package replay combines the reports of several nodes.
// The design is in docs/design/history.md. Read history.go first.
//
// A line has no time of its own. Instead a node regularly writes a mark, which says that its journal ended at some
// position at some time. So each line was stored in the [Interval] between two marks. To save space, a node may remove
// its busiest keys from older history; each such set of keys is a [Cut].
//
// All times are Unix milliseconds on the expiry clock, the one that decides when values with a TTL expire, until
// package timeline translates them. Versions only order the records of one key: they can be ahead of that clock or
// behind it.
package history

import (
	"time"

	"dht/events"
)

const (
	// FirstMark is the delay from the first write after a pause to the mark that covers it.
	FirstMark = 100 * time.Millisecond

	// MarkInterval is the time between further marks while the journal changes.
	MarkInterval = time.Second

	// Precision is how long before a time a write must have been acknowledged to be sure to be part of its state.
	Precision = 2 * MarkInterval

	// Window is how much history is needed on each side of a time, because nodes write their marks independently.
	Window = 5 * time.Second

	// MaxInline is the size of the longest value that a scan returns.
	MaxInline = 512
)

// WholeBytes returns how much of a limit on its size is sure to hold the newest history with all keys. Older history
// may lack the busiest ones; see [Cut].
func WholeBytes(limit int64) int64 { return limit / 8 * 5 }

// ThinBytes returns how much of that limit the quiet keys of one part of older history may take.
func ThinBytes(limit int64) int64 { return limit / 32 }

// Query asks a node for one [Page]. A scan selects lines in journal order: those that the journal held at its last mark
// up to From, or else at its oldest mark, and then those appended until all further marks are after To.
//
// The zero Query selects nothing. Like the first page of any scan, it makes the node mark its latest writes.
type Query struct {
	From, To int64
	Keys     [][]byte // if not empty, the keys to select
	Prefix   []byte   // otherwise, their prefix
	Intents  bool     // also select the intents of all other keys
	Cursor   Position // [Page.Next] of the previous page

	// Fetch requests these lines with their values, instead of a scan. The page has as many as fit, and at least one.
	Fetch []Position

	// Backward asks for the newest lines first, from the end of the journal to the start of history. To must not be 0,
	// but is otherwise ignored, like From. Release 0.4.0 ignores this field and those below; see [Page.Backward].
	Backward bool `json:",omitempty"`

	// Baseline continues a backward scan through the journal as it was at Cursor, instead of through all of history.
	// These lines have no intervals. They include the record that each key had there.
	Baseline bool `json:",omitempty"`

	Summary *Summary `json:",omitempty"` // if not nil, it shortens the pages of a backward scan

	// Thin states that the client heeds [Page.Cuts]. Without it, history begins where it has all keys. With it, a
	// backward scan for Keys still ends where one of them is cut. Releases up to 0.5.0 cut nothing, and ignore the
	// field.
	Thin bool `json:",omitempty"`
}

// Position locates a line. It remains valid across merges and restarts, until the history is trimmed.
type Position struct {
	Merge   uint64 // the generation in which the scan began; each merge ends one. The name is on the wire
	Segment uint32
	Offset  int64
}

// Page is the reply to a [Query].
type Page struct {
	Lines []Line
	Next  Position // zero after the last page

	Backward bool     // the node has understood [Query.Backward]
	Reached  Interval // of the oldest line that a backward scan has read; Earliest is 0 at the start of history
	Scanned  int64    // bytes that a backward scan has read for this page

	// Cuts are the keys for which the node cannot answer, even if earlier pages had lines of them. They come with the
	// last page of a forward scan, with every page of a backward one, and for all history with the zero query.
	Cuts       Cuts
	WholeSince int64    // if there are cuts, a time from which the node can answer for all keys
	WholeStart Position // and a cursor for the baseline of that time

	// Only the first page has the remaining fields.

	Now   int64    // at least the time of the newest mark; later marks are later
	Since int64    // the earliest time for which the node can answer; at least [Window] after a merge that it did not keep
	Maps  []Layout // the layout at the start of the scan, and each later one

	Clock []ClockReading // only in reply to the zero query
}

// Interval bounds the moment of a change by the marks before and after it. It is about [MarkInterval] long, unless the
// node crashed, slept or ran an older release in between, or its clock was ahead of other nodes.
type Interval struct {
	Earliest int64 // the change was not acknowledged before this time; 0 if it precedes the scan's first mark
	Latest   int64 // it was durable at this time
	Offset   int64 // how far the expiry clock was ahead of these times; set by package timeline
}

// Stamp is the time of a mark. It covers the clocks of slower nodes too, or else a node whose clock is ahead would seem
// idle at a time at which it took part in their transactions.
type Stamp struct {
	Time  int64 `json:"time"`            // on the node's own clock; it never decreases
	Ahead int64 `json:"ahead,omitempty"` // how much less other clocks may have shown
}

// Earliest returns the time on the slowest clock.
func (s Stamp) Earliest() int64 { return s.Time - s.Ahead }

// Next returns the stamp after s, for a clock that shows now and is ahead of others. The time is rounded up, so that
// the mark covers no write that began after it. Earliest decreases only if the node has met clocks that are far behind.
func (s Stamp) Next(now time.Time, ahead time.Duration) Stamp {
	next := Stamp{Time: max(now.UnixMilli()+1, s.Time)}

	// Keep the earliest times in order despite small differences, because a scan does a binary search on them.
	earliest := max(1, now.Add(-ahead).UnixMilli())
	if s.Earliest()-earliest <= Precision.Milliseconds() {
		earliest = max(earliest, s.Earliest())
	}

	// A difference of up to one mark interval is not recorded.
	if next.Time-earliest > MarkInterval.Milliseconds() {
		next.Ahead = next.Time - earliest
	}
	return next
}

// Until returns the interval of the changes between two consecutive marks.
func (s Stamp) Until(next Stamp) Interval {
	return Interval{Earliest: min(s.Earliest(), next.Earliest()), Latest: next.Time}
}

// Line is one record of a journal. A record without a version means that the node dropped the key.
type Line struct {
	events.Record // Value is nil in a scan if Size exceeds [MaxInline], except for an intent
	Interval
	Size     int // of the value
	Position Position
	Omitted  int64 // bytes of the keys and values of the lines that a [Summary] has replaced with this one
}

// Layout is a change of the cluster maps that a node uses.
type Layout struct {
	Interval
	Maps []events.Cluster // the current map, then the earlier ones whose keys are still moving
}
