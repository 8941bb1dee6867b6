package monitor

import (
	"maps"
	"slices"
	"time"
)

// lossEvery is how often losses are shown.
const lossEvery = time.Second

// losses counts the requests and answers that a [Correlator] could not show.
type losses struct {
	dropped     int64            // entries dropped because of maxOpen
	unpublished map[string]int64 // answers not published, by node
	shown       time.Time        // when the counts were last reported
}

func newLosses() losses { return losses{unpublished: map[string]int64{}} }

// show reports and resets the counts, at most once per lossEvery.
func (l *losses) show(now time.Time, show func(Line)) {
	if now.Sub(l.shown) < lossEvery {
		return
	}
	l.shown = now
	for _, node := range slices.Sorted(maps.Keys(l.unpublished)) {
		show(Line{Time: now, Lost: l.unpublished[node], Detail: node + " answered more requests than it could report"})
	}
	clear(l.unpublished)
	if l.dropped > 0 {
		show(Line{Time: now, Lost: l.dropped, Detail: "more events than the monitor can keep up with"})
		l.dropped = 0
	}
}
