package replay

import (
	"cmp"
	"math"
	"slices"
	"time"

	"dht/nodes/history"
)

// Action is what a change did to a key.
type Action string

// The actions of a [Burst].
const (
	Created Action = "created"
	Changed Action = "changed" // or created, if the scan did not reach the key's previous record
	Deleted Action = "deleted"
)

// change is a write or delete by a client.
type change struct {
	history.Interval // on the node that marked it first

	key       string
	action    Action
	expiring  bool  // the new or the previous value has a TTL
	rewritten bool  // it stands for several writes between two marks
	bytes     int64 // of keys and values
	replaced  int64 // the previous record was written after this time

	// The state at any time in [undoFrom, undoUntil) has the previous value.
	undoFrom, undoUntil int64
}

// nodeLine is a line of the node with some index.
type nodeLine struct {
	*history.Line
	node int
}

func bytesOf(l *history.Line) int64 { return int64(len(l.Key)+l.Size) + l.Omitted }

// changeFinder tells changes from the lines that repair, moves, transactions and expiry write.
type changeFinder struct {
	nodes    int
	complete bool               // the lines include the previous record of each key
	moves    []history.Interval // the periods in which keys moved
}

// findChanges returns the changes in the lines of some nodes, with those of each key together and in order.
func findChanges(ts *tails) (changes []*change) {
	f := changeFinder{nodes: len(ts.all), complete: true}
	byKey := map[string][]nodeLine{}
	for node, t := range ts.all {
		f.complete = f.complete && t.done && t.err == nil
		f.moves = append(f.moves, movePeriods(t.first.Maps)...)
		for i := range t.lines {
			key := string(t.lines[i].Key)
			byKey[key] = append(byKey[key], nodeLine{&t.lines[i], node})
		}
	}
	for key, lines := range byKey {
		changes = append(changes, f.changesOf(key, lines)...)
	}
	return changes
}

func movePeriods(layouts []history.Layout) (periods []history.Interval) {
	for i, l := range layouts {
		if len(l.Maps) < 2 {
			continue
		}
		period := history.Interval{Earliest: l.Earliest, Latest: math.MaxInt64}
		if i+1 < len(layouts) {
			period.Latest = layouts[i+1].Latest
		}
		periods = append(periods, period)
	}
	return periods
}

// changesOf returns the changes of one key.
func (f *changeFinder) changesOf(key string, lines []nodeLine) (changes []*change) {
	slices.SortFunc(lines, func(a, b nodeLine) int {
		return cmp.Or(a.Version.Compare(b.Version), cmp.Compare(a.Latest, b.Latest), cmp.Compare(b.Expires, a.Expires))
	})
	lines = withoutFailedRounds(lines)
	var previous, intent *history.Line
	bytes := make([]int64, f.nodes)
	for i, l := range lines {
		switch {
		case i > 0 && l.Version == lines[i-1].Version:
		case l.IsIntent():
			intent = cmp.Or(intent, l.Line)
		case previous != nil && repeats(&previous.Record, &l.Record, l.Earliest+l.Offset):
			intent = nil
		default:
			if c := f.classify(previous, intent, l.Line); c != nil {
				c.key = key
				c.rewritten = summarizesWrites(firstRecord(lines[i:]))
				changes = append(changes, c)
			}
			previous = l.Line
			intent = nil
		}
		if len(changes) > 0 && l.Earliest > 0 && !l.IsIntent() {
			// Each node summarizes other versions, so count what the node with the highest total has stored.
			counted := slices.Max(bytes)
			bytes[l.node] += bytesOf(l.Line)
			changes[len(changes)-1].bytes += max(bytes[l.node]-counted, 0)
		}
	}
	return changes
}

// firstRecord returns the leading lines that have one version: the copies of a record.
func firstRecord(lines []nodeLine) []nodeLine {
	n := 0
	for n < len(lines) && lines[n].Version == lines[0].Version {
		n++
	}
	return lines[:n]
}

// withoutFailedRounds removes from the sorted lines of a key the records that a failed round of Paxos has left on a
// minority. The next round stores the same value with a new version, which would look like a second write.
func withoutFailedRounds(lines []nodeLine) (kept []nodeLine) {
	for len(lines) > 0 {
		record := firstRecord(lines)
		lines = lines[len(record):]
		if len(lines) == 0 || !isRetry(record, firstRecord(lines)) {
			kept = append(kept, record...)
		}
	}
	return kept
}

// isRetry reports whether the record next seems to repeat a write that only a minority has stored as first. A summary
// has no values, so their sizes are compared.
func isRetry(first, next []nodeLine) bool {
	a := first[0]
	b := next[0]
	onMinority := 2*len(first) <= len(next)
	soonAfter := b.Version.Time().UnixMilli()-a.Version.Time().UnixMilli() < window
	isValue := !a.Deleted && !a.IsIntent()
	similar := !b.Deleted && !b.IsIntent() && a.Size == b.Size
	return onMinority && soonAfter && isValue && similar && b.Writing() == b.Version
}

// summarizesWrites reports whether most nodes have omitted earlier values in favour of a record.
func summarizesWrites(record []nodeLine) bool {
	nodes := 0
	for _, l := range record {
		if l.Omitted > 0 && !l.Deleted {
			nodes++
		}
	}
	return 2*nodes > len(record)
}

// classify returns the change that a line records, or nil. The previous record and the intent between them may be nil.
func (f *changeFinder) classify(previous, intent, l *history.Line) *change {
	if l.Earliest == 0 || f.isCopy(l) {
		return nil
	}
	c := &change{Interval: l.Interval, undoFrom: l.Earliest, undoUntil: min(l.Latest, l.Earliest+precision)}
	lockedEarlier := intent != nil && intent.Earliest == 0
	if intent != nil && !lockedEarlier { // a transaction takes effect before its values are written
		c.undoFrom = intent.Earliest
		c.undoUntil = min(c.undoUntil, intent.Latest)
	}
	existed := !f.complete || lockedEarlier
	if previous != nil {
		existed = previous.Live(time.UnixMilli(l.Earliest + l.Offset))
		c.expiring = existed && previous.Expires != 0
		c.replaced = previous.Earliest
		c.undoFrom = max(c.undoFrom, previous.Latest)
	}
	if isTombstone(&l.Record) {
		if !existed {
			return nil
		}
		c.action = Deleted
		return c
	}
	c.expiring = c.expiring || l.Expires != 0
	c.action = Created
	if existed {
		c.action = Changed
	}
	return c
}

// isCopy reports whether a line seems to repeat a record that the scan has not seen, because its node has left or was
// not read far enough. The version is then the only evidence.
func (f *changeFinder) isCopy(l *history.Line) bool {
	const maxBallotAge = int64(time.Minute / time.Millisecond)
	written := l.Writing().Time().UnixMilli()
	if !f.complete && written < l.Earliest-maxBallotAge {
		return true
	}
	return slices.ContainsFunc(f.moves, func(move history.Interval) bool {
		return written < move.Earliest && move.Earliest < l.Latest && l.Earliest < move.Latest
	})
}
