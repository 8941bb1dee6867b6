// Package timeline translates the times in a node's history to the time on the user's watch.
//
// A node dates its history by marks, which note where its journal ended at some time; see package history. That time is
// on the expiry clock, by which TTLs expire, and which never goes back. The expiry clock can therefore differ from wall
// time: it is behind after a boot without a clock, and stays ahead once the wall clocks have been ahead.
//
// On the node, a [Tracker] takes readings of how the expiry clock relates to the wall clocks. On the client, a
// [Timeline] assumes that most wall clocks are right now, and works back from there. Each line of history is dated by
// an interval. Where the readings allow several wall times, the timeline widens these intervals, so that package replay
// reports the lines' keys as uncertain. See docs/design/history.md.
//
// A known limitation is that no clock shows that a virtual machine was paused. Until its first heartbeat after the
// pause, it dates its lines too early. If it takes part in a transaction or in a move of keys between nodes by then, a
// state from the time of the pause may have only some of those writes.
//
// Read tracker.go first, then timeline.go, and run.go for how the readings are judged.
package timeline

import (
	"math"
	"slices"
	"sort"
	"time"

	"dht/nodes/history"
)

// These durations are in milliseconds.
const (
	// tolerance is how far clocks may differ and still count as equal. The expiry clock may lag by a second.
	tolerance = 1500
	// maxDrift is the error of a recorded offset that causes a new reading.
	maxDrift = 500
	// trustedAfter is how long wall clocks must have run without a jump to count as right.
	trustedAfter = int64(24 * time.Hour / time.Millisecond)
	// unbounded exceeds every time, and sums of a few do not overflow.
	unbounded = 1 << 50
	// minTime is the lowest result of a translation, because 0 stands for a missing time.
	minTime = 1
)

// Timeline maps one node's expiry clock to wall time. Both are in Unix milliseconds. The zero Timeline changes nothing.
type Timeline struct{ spans []span }

// span is a range of the expiry clock in which that clock has not jumped. A time t in the span is a wall time between
// t+low and t+high, limited to the range from floor to ceiling. low is -unbounded, or high is unbounded, if the
// readings give no such bound.
type span struct {
	from, to       int64 // on the expiry clock
	low, high      int64 // bounds on what must be added to it
	floor, ceiling int64 // bounds on the result, which follow from the other spans
}

// New returns the timeline of a node whose expiry clock shows now.
func New(readings []history.ClockReading, now int64) Timeline {
	if len(readings) == 0 {
		return Timeline{}
	}

	// Rule out the wall times that contradict each other, and note where doubt remains; see [run].
	runs := runsOf(readings, now)
	refuteAhead(runs)
	refuteBehind(runs)
	doubtOverlaps(runs)
	doubtOldest(runs)

	var spans []span
	for _, r := range runs {
		for i := range r.periods {
			spans = append(spans, r.span(i))
		}
	}
	spans[len(spans)-1].to = unbounded

	// before covers the history that precedes the first reading, because release 0.4.0 took no readings. It ends where
	// the expiry clock stood before it skipped forward to the time of that reading.
	//
	// If the expiry clock was ahead at the first reading, it is unknown since when. So the correction is anywhere
	// between that of the first span, which is then negative, and none (high is 0). If the clock was not ahead, both
	// bounds are 0, and the older times stay as they are.
	//
	// The span has no length, because none was measured. It would otherwise leave no doubt about when the next began.
	end := readings[0].Time - readings[0].Skipped
	before := span{from: end, to: end, low: min(0, spans[0].low)}
	return Timeline{ordered(slices.Insert(spans, 0, before))}
}

// ordered sets the floors and ceilings so that wall time never decreases. A span without a bound of its own must
// fit between its neighbours.
//
// For example, a span covers 100 to 200 on the expiry clock, and has no upper bound. The next one begins at wall time
// 500 at the latest. The first then gets the ceiling 500, and a high of 300, which puts its end at that ceiling.
func ordered(spans []span) []span {
	// A span ends at the latest when the next one begins.
	ceiling := int64(math.MaxInt64)
	for i := len(spans) - 1; i >= 0; i-- {
		s := &spans[i]
		s.ceiling = ceiling
		if s.high == unbounded {
			s.high = ceiling - s.to
			s.low = min(s.low, s.high)
		}
		ceiling = s.latest(s.from)
	}

	// Likewise, it begins at the earliest when the previous one ends.
	floor := int64(minTime)
	for i := range spans {
		s := &spans[i]
		s.floor = floor
		if s.low == -unbounded {
			s.low = min(floor-s.from, s.high)
		}
		floor = s.earliest(s.to)
	}
	return spans
}

// earliest and latest bound the wall time at which the expiry clock reached a time.
//
// That time may lie after s.to, in a range that the clock skipped before the next span. The clock may have skipped it
// as soon as s ended, so earliest stops at s.to. It may also have skipped it as late as the start of the next span, so
// latest goes on up to the ceiling.
func (s span) earliest(expiry int64) int64 {
	wall := min(expiry, s.to) + s.low
	return max(s.floor, min(wall, s.ceiling))
}

func (s span) latest(expiry int64) int64 { return max(minTime, min(expiry+s.high, s.ceiling)) }

// spanAt returns the last span that begins by the given time.
func (t Timeline) spanAt(expiry int64) span {
	if len(t.spans) == 0 {
		return span{to: unbounded, ceiling: unbounded}
	}
	next := sort.Search(len(t.spans), func(i int) bool { return t.spans[i].from > expiry })
	return t.spans[max(next-1, 0)]
}

// earliest returns the earliest wall time at which the expiry clock can have shown a time. 0, which pages use for a
// missing time, stays 0.
func (t Timeline) earliest(expiry int64) int64 {
	if expiry == 0 {
		return 0
	}
	return t.spanAt(expiry).earliest(expiry)
}

// latest is like earliest for the latest wall time.
func (t Timeline) latest(expiry int64) int64 {
	if expiry == 0 {
		return 0
	}
	return t.spanAt(expiry).latest(expiry)
}

// Expiry returns the time that the expiry clock had certainly reached at a wall time.
func (t Timeline) Expiry(wall int64) int64 { return invert(t.latest, wall) }

// invert returns the highest time that f maps to at most wall. It keeps the values that stand for "no limit".
func invert(f func(int64) int64, wall int64) int64 {
	if wall <= 0 || wall >= unbounded {
		return wall
	}

	// f never decreases, so do a binary search, one bit at a time.
	var found int64
	for bit := int64(unbounded / 2); bit > 0; bit /= 2 {
		if f(found+bit) <= wall {
			found += bit
		}
	}
	return max(found, minTime)
}

// Query translates a query in wall time to one that covers at least the same lines.
func (t Timeline) Query(q history.Query) history.Query {
	// To cover every line that may be in the range, From takes the lowest possible time on the expiry clock, and To the
	// highest. Inverting swaps the bounds: the lowest comes from latest, by way of Expiry, and the highest from
	// earliest.
	q.From = t.Expiry(q.From)
	q.To = invert(t.earliest, q.To)
	return q
}

// Translate changes the times of a page to wall time, except for the expiry times of its records.
func (t Timeline) Translate(p *history.Page) {
	p.Now = t.latest(p.Now)
	p.Since = t.latest(p.Since)
	p.WholeSince = t.latest(p.WholeSince)
	p.Reached = t.interval(p.Reached)
	for i := range p.Lines {
		p.Lines[i].Interval = t.interval(p.Lines[i].Interval)
	}
	for i := range p.Maps {
		p.Maps[i].Interval = t.interval(p.Maps[i].Interval)
	}
}

// interval translates in to wall time. It records in Offset how far the expiry clock was ahead. Package replay adds
// Offset back to compare the interval with the expiry times of records, which are not translated.
func (t Timeline) interval(in history.Interval) history.Interval {
	latest := t.latest(in.Latest)
	return history.Interval{Earliest: t.earliest(in.Earliest), Latest: latest, Offset: in.Latest - latest}
}
