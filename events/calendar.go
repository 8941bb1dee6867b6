package events

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"dht/events/util/times"
)

// Calendar is the expiry clock: a value has expired when this clock has reached its expiry time.
//
// Its readings are called dates, to distinguish them from wall-clock times. It does not follow the machine's wall
// clock, which may be set to anything. Instead:
//
//   - [Calendar.Begin] starts it. From then on it never goes back, so that an expired value cannot return.
//   - It advances by the elapsed time, including sleep.
//   - [Calendar.Follow] sets it ahead to the expiry clocks of other nodes.
//   - [Calendar.Hear] corrects its drift toward the time that the wall clocks of at least half of the nodes show.
//
// Clocks of different nodes still differ a little. [Calendar.Bounds], [Calendar.Agreed] and [Calendar.Ahead] say by how
// much. A step sets the clock ahead at once, and a slew changes its rate. See docs/design/clocks.md.
//
// It is safe for concurrent use.
type Calendar struct {
	now    func() time.Time       // the machine's clock
	slept  func() time.Duration   // total time that the monotonic reading of now has missed
	anchor atomic.Pointer[anchor] // so that reading the clock takes no lock

	mu      sync.Mutex // guards what follows, and is held while anchor changes
	begun   time.Time  // the date at which it began; zero before
	pending step       // since when the wall clocks have been far ahead, and by at least how much; zero if they are not
	steps   []step     // recent steps, the oldest first; see Agreed
}

// anchor ties the expiry clock to one reading of the machine's clock.
type anchor struct {
	at     time.Time     // the machine's clock
	date   time.Time     // the expiry clock
	slept  time.Duration // sleep that date includes
	behind time.Duration // how far it is behind the fastest other node; see Bounds
	ahead  time.Duration // how far it may be ahead of the slowest; see Ahead
	slew   time.Duration // -1, 0 or 1: runs slow, true or fast
}

// step records that the clock was set ahead.
type step struct {
	at time.Time
	by time.Duration
}

const (
	// A difference to the wall clocks below minOffset is ignored. A difference up to minStep is corrected by a slew, as
	// in NTP: the clock runs faster or slower by one part in slewRate. A slew is preferred because a step cuts every
	// TTL short.
	minOffset = 10 * time.Millisecond
	minStep   = time.Second
	slewRate  = 2000

	// settledFor is how long the wall clocks must be ahead before the clock steps.
	settledFor = 10 * time.Second
	// agreedAfter is longer than it takes all nodes to make the same step.
	agreedAfter = 3 * settledFor
)

// NewCalendar returns an expiry clock over the machine's clock, which is [time.Now] outside tests. It shows 1970 until
// it begins. It does not count sleep; see [NewCalendarWithSleep].
func NewCalendar(now func() time.Time) *Calendar {
	return NewCalendarWithSleep(now, func() time.Duration { return 0 })
}

// NewCalendarWithSleep is like [NewCalendar], and adds the time that the machine sleeps. slept returns how much time
// the monotonic reading of now has missed in total, or less.
func NewCalendarWithSleep(now func() time.Time, slept func() time.Duration) *Calendar {
	before := slept()
	c := &Calendar{now: now, slept: func() time.Duration { return slept() - before }}
	c.anchor.Store(&anchor{at: now(), date: time.UnixMilli(0)})
	return c
}

// Slept returns how long the machine has slept since the clock was created.
func (c *Calendar) Slept() time.Duration { return c.refresh().slept }

// Now returns the current time on the expiry clock.
func (c *Calendar) Now() time.Time { return c.At(c.now()) }

// At is like [Calendar.Now] for a caller that has just read the machine's clock.
func (c *Calendar) At(now time.Time) time.Time {
	date, _ := c.read(now)
	return date
}

// Bounds returns the date, and that of the node that is furthest ahead, as passed to [Calendar.Follow]. A TTL counts
// from latest, so that no node expires the value early.
func (c *Calendar) Bounds() (date, latest time.Time) {
	date, behind := c.read(c.now())
	return date, date.Add(behind)
}

// read returns the date at the machine's time now, and how far that is behind the fastest node.
func (c *Calendar) read(now time.Time) (date time.Time, behind time.Duration) {
	a := c.anchor.Load()

	// Measuring sleep takes a system call. The wall clock counts sleep too, so it shows when the call is needed.
	wallElapsed := time.Duration(now.UnixNano() - a.at.UnixNano())
	monotonicElapsed := now.Sub(a.at)
	if (wallElapsed - monotonicElapsed).Abs() > minOffset {
		fresh := c.refresh()
		return fresh.date, fresh.behind
	}
	return a.dateAt(now), a.behind
}

func (a *anchor) dateAt(now time.Time) time.Time {
	elapsed := now.Sub(a.at)
	return a.date.Add(elapsed + a.slew*elapsed/slewRate)
}

// refresh moves the anchor to the present.
func (c *Calendar) refresh() anchor { return c.update(func(*anchor) {}) }

// update moves the anchor to the present and applies change to it, with the mutex held.
func (c *Calendar) update(change func(*anchor)) anchor {
	c.mu.Lock()
	defer c.mu.Unlock()

	a := *c.anchor.Load()
	now := c.now()
	slept := max(a.slept, c.slept())
	newSleep := slept - a.slept

	a.ahead += newSleep
	a.date = a.dateAt(now).Add(newSleep)
	a.at = now
	a.slept = slept

	change(&a)
	c.anchor.Store(&a)
	return a
}

// step sets the clock ahead. The mutex is held.
func (c *Calendar) step(a *anchor, by time.Duration) {
	a.date = a.date.Add(by)
	a.behind = max(0, a.behind-by)
	a.ahead += by
	if by > minStep {
		c.steps = append(c.recentSteps(a.at), step{a.at, by})
	}
}

func (c *Calendar) recentSteps(now time.Time) []step {
	c.steps = slices.DeleteFunc(c.steps, func(s step) bool { return now.Sub(s.at) >= agreedAfter })
	return c.steps
}

// Agreed returns a date that all nodes have reached: right after a step, others may still be behind. A value that has
// expired only on this node must not be forgotten yet, or it would return from the others. Before the clock has begun,
// Agreed returns 1970.
func (c *Calendar) Agreed() time.Time {
	now := c.now()
	date := c.At(now)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.begun.IsZero() {
		return time.UnixMilli(0)
	}

	for _, s := range c.recentSteps(now) {
		date = date.Add(-s.by)
	}
	return date
}

// Begin starts the clock at the median of other nodes' dates. It uses the wall clock instead if that is within a second
// of the median, or if there are no other nodes. It starts no earlier than notBefore. Only the first call counts.
func (c *Calendar) Begin(others []time.Time, notBefore time.Time) {
	date := c.now().Round(0)
	if len(others) > 0 {
		sorted := slices.SortedFunc(slices.Values(others), time.Time.Compare)
		median := sorted[(len(sorted)-1)/2]
		if median.Sub(date).Abs() > time.Second {
			date = median
		}
	}

	date = times.Later(date, notBefore)
	c.BeginAt(date)
}

// BeginAt starts the clock at date, unless it has begun.
func (c *Calendar) BeginAt(date time.Time) {
	c.update(func(a *anchor) {
		if c.begun.IsZero() {
			a.date = date.Round(0)
			c.begun = date.Round(0)
		}
	})
}

// Estimate sets a clock that has not begun to a provisional date. The clock may go back from there when it begins.
func (c *Calendar) Estimate(date time.Time) {
	c.update(func(a *anchor) {
		if c.begun.IsZero() {
			a.date = date.Round(0)
		}
	})
}

// Begun returns the date at which the clock began, or the zero time.
func (c *Calendar) Begun() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.begun
}

// Follow sets the clock ahead to a date that other nodes have reached, if it is behind, and records the latest date on
// any node for [Calendar.Bounds]. It does nothing before the clock has begun.
func (c *Calendar) Follow(reached, latest time.Time) {
	c.update(func(a *anchor) {
		if c.begun.IsZero() {
			return
		}
		if reached.After(a.date) {
			c.step(a, reached.Sub(a.date))
		}

		a.behind = latest.Sub(a.date)
		if a.behind < minOffset {
			a.behind = 0
		}
	})
}

// Ahead returns how far this clock may be ahead of those of other nodes. A step or sleep adds to it at once, and
// [Calendar.BoundAhead] corrects it once the heartbeats of other nodes show their time.
func (c *Calendar) Ahead() time.Duration { return c.anchor.Load().ahead }

// BoundAhead limits the result of [Calendar.Ahead] to a range that was measured against other nodes.
func (c *Calendar) BoundAhead(atLeast, atMost time.Duration) {
	c.update(func(a *anchor) { a.ahead = max(atLeast, min(a.ahead, atMost)) })
}

// Hear corrects the clock from the nodes' wall clocks, including this machine's. nodes is the size of the cluster. The
// target is the time that at least half of the nodes have reached. If the target has been more than a second ahead for
// ten seconds, the clock steps to it. Otherwise the clock slews toward it.
func (c *Calendar) Hear(clocks []time.Time, nodes int) {
	c.update(func(a *anchor) {
		var offset time.Duration // of the target from this clock
		if half := (nodes + 1) / 2; len(clocks) >= half && !c.begun.IsZero() {
			sorted := slices.SortedFunc(slices.Values(clocks), time.Time.Compare)
			offset = sorted[len(sorted)-half].Sub(a.date)
		}

		a.slewToward(offset)
		c.stepIfSettled(a, offset)
	})
}

// slewToward sets the clock's rate so that it reduces its offset to the wall clocks.
func (a *anchor) slewToward(offset time.Duration) {
	// offset is how far the target of Hear is ahead of this clock. ownOffset is the same for this machine's wall clock.
	ownOffset := a.at.Round(0).Sub(a.date)
	switch {
	case offset > minOffset:
		a.slew = 1
	case offset < -minOffset && ownOffset < -minOffset: // the others' readings alone may just be old
		a.slew = -1
	default:
		a.slew = 0
	}
}

// stepIfSettled sets the clock ahead once a large offset has lasted for settledFor. The mutex is held.
func (c *Calendar) stepIfSettled(a *anchor, offset time.Duration) {
	if offset <= minStep {
		c.pending = step{}
		return
	}
	if c.pending.at.IsZero() {
		c.pending = step{at: a.at, by: offset}
		return
	}

	c.pending.by = min(c.pending.by, offset)
	if a.at.Sub(c.pending.at) >= settledFor {
		c.step(a, c.pending.by)
		c.pending = step{}
	}
}
