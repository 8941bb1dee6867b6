package events

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Calendar says by which time values end. It never goes back, so that nothing comes back that had ended: a node that
// starts goes by the others, or by its wall clock where it is alone, and from then on by the monotonic clock. One wrong
// second of a wall clock ends nothing, either: it is set ahead only when at least half of the nodes' clocks have said
// so for a while. Safe for concurrent use.
type Calendar struct {
	now  func() time.Time // the machine's clock
	date atomic.Pointer[date]

	mu    sync.Mutex    // guards what follows, and is held while date changes
	begun time.Time     // the date when it has; before that nothing has ended
	since time.Time     // since when the clocks are ahead of it; zero: they are not
	ahead time.Duration // by how much, at least
	older []date        // by which it went before it was set ahead, the oldest first; a few, see Agreed
}

// date is what it was at a moment.
type date struct{ at, was time.Time }

const (
	// settledFor is how long clocks must say that it is later.
	settledFor = 10 * time.Second
	// agreedAfter is longer than it takes until all nodes have heard so.
	agreedAfter = 3 * settledFor
)

// NewCalendar returns one over a machine's clock, which is [time.Now] outside tests. It is to begin.
func NewCalendar(now func() time.Time) *Calendar {
	c := &Calendar{now: now}
	c.set(now(), time.UnixMilli(0))
	return c
}

// Now is the date.
func (c *Calendar) Now() time.Time { return c.At(c.now()) }

// At is [Calendar.Now] for who has just read the machine's clock.
func (c *Calendar) At(now time.Time) time.Time { return c.date.Load().now(now) }

func (d *date) now(now time.Time) time.Time { return d.was.Add(now.Sub(d.at)) }

// Agreed is the date as all nodes see it: right after it was set ahead here, others may still go by the one before.
// What has ended for this node alone must not be forgotten yet, or it would come back from them.
func (c *Calendar) Agreed() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	lines := append(c.older, *c.date.Load())
	for len(lines) > 1 && now.Sub(lines[1].at) >= agreedAfter {
		lines = lines[1:]
	}
	c.older = lines[:len(lines)-1]
	return lines[0].now(now)
}

func (c *Calendar) set(at, was time.Time) { c.date.Store(&date{at, was.Round(0)}) }

// Begin has values end from now on. others are the dates by those nodes that were heard; by ended some value has
// ended here. Only the first call counts.
func (c *Calendar) Begin(others []time.Time, ended time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.begun.IsZero() {
		return
	}
	now := c.now()
	date := now.Round(0)
	if len(others) > 0 {
		theirs := slices.SortedFunc(slices.Values(others), time.Time.Compare)[(len(others)-1)/2]
		if theirs.Sub(date).Abs() > time.Second { // else it differs by how long it took to hear that
			date = theirs
		}
	}
	if ended.After(date) {
		date = ended
	}
	c.begun = date
	c.set(now, date)
}

// Begun is the date when it has begun; zero before.
func (c *Calendar) Begun() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.begun
}

// Hear takes what the wall clocks show of so many nodes, as far as they were heard, this machine's own included.
func (c *Calendar) Hear(clocks []time.Time, nodes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	half, now, ahead := (nodes+1)/2, c.now(), time.Duration(0)
	if len(clocks) >= half {
		sorted := slices.SortedFunc(slices.Values(clocks), time.Time.Compare)
		ahead = sorted[len(sorted)-half].Sub(c.At(now))
	}
	switch {
	case ahead <= 0, c.begun.IsZero():
		c.since = time.Time{}
	case c.since.IsZero():
		c.since, c.ahead = now, ahead
	default:
		if c.ahead = min(c.ahead, ahead); now.Sub(c.since) >= settledFor {
			c.older = append(c.older, *c.date.Load())
			c.set(now, c.At(now).Add(c.ahead))
			c.since = time.Time{}
		}
	}
}
