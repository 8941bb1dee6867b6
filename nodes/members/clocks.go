package members

import (
	"slices"
	"time"

	"dht/events"
	"dht/events/presence"
)

// Nodes report two clocks to each other: the wall clock, and the expiry clock, which decides when values with a TTL
// expire. A time on the expiry clock is called a date. See docs/design/clocks.md.

// reading is a time that another node has reported (shown), and when the report arrived by the local clock (arrived).
type reading struct{ arrived, shown time.Time }

const (
	// clocksFor is how long a reading stays valid: for three heartbeats of a leaf.
	clocksFor = 3 * time.Duration(events.LeafInterval) * events.BeatEvery
	// Another node's expiry clock runs slower by at most one part in maxDrift.
	maxDrift = 1000
	// maxDateOffset is how far two expiry clocks may differ and still agree.
	maxDateOffset = time.Second
)

// set records a time in Unix milliseconds; 0 means none.
func (r *reading) set(shown int64, now time.Time) {
	if shown != 0 {
		*r = reading{now, time.UnixMilli(shown)}
	}
}

// isRecent reports whether the reading is recent enough to be used.
func (r *reading) isRecent(now time.Time) bool {
	return !r.arrived.IsZero() && now.Sub(r.arrived) < clocksFor
}

// expiryClock estimates the expiry clock of another node's process.
type expiryClock struct {
	reading
	run      events.Version
	lag      time.Duration // see [PeerClocks]
	agreedAt time.Time     // arrival of the last report that agreed with this node's clock
}

// observe records a report in Unix milliseconds; 0 means that the clock has not begun. run identifies the process. A
// report may be delayed indefinitely, so a low date proves nothing, and a report can only raise the estimate.
func (c *expiryClock) observe(run events.Version, date int64, now time.Time) {
	if run != c.run {
		*c = expiryClock{run: run}
	}
	if date == 0 {
		return
	}

	// If the report is behind what earlier ones imply, keep the estimate, and record the difference as the lag.
	known := c.atLeast(now)
	c.set(date, now)
	c.lag = max(0, known.Sub(c.shown))
	c.shown = c.shown.Add(c.lag)
}

// atLeast returns a date that the clock has reached by now.
func (c *expiryClock) atLeast(now time.Time) time.Time {
	if c.arrived.IsZero() {
		return time.Time{}
	}
	elapsed := now.Sub(c.arrived)
	return c.shown.Add(elapsed - elapsed/maxDrift)
}

// PeerClocks describes the clocks of another node at one moment. Both times are lower bounds.
type PeerClocks struct {
	Wall time.Time
	Date time.Time // its expiry clock; zero if that has not begun
	// Delay is by how much the times may be too early: the round trip to the node.
	Delay time.Duration
	// Lag is how far the node's last report was behind the estimate from its earlier reports. Date keeps the higher
	// estimate. Lag is above 0 if that report was delayed, or if the node has been paused.
	Lag time.Duration
	// Age is the time since the last report of Wall arrived.
	Age time.Duration
	// Overdue reports that its heartbeats have stopped arriving.
	Overdue bool
	// Witness reports that the node is up, and that its expiry clock agreed with this node's a moment ago. If a witness
	// is far ahead now, this node has probably been paused.
	Witness bool
}

// Clocks returns the clocks that nodes have reported recently. date is this node's expiry clock.
func (t *Table) Clocks(now, date time.Time) (all []PeerClocks) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, m := range t.members {
		if !m.wall.isRecent(now) {
			continue
		}

		age := now.Sub(m.wall.arrived)
		c := PeerClocks{Wall: m.wall.shown.Add(age), Age: age, Delay: t.measured(name).RoundTrip()}

		if m.expiry.isRecent(now) {
			c.Date = m.expiry.atLeast(now)
			if c.Date.Sub(date).Abs() <= maxDateOffset {
				m.expiry.agreedAt = m.expiry.arrived
			}
			upFor := presence.UpFor(max(t.self.BeatInterval, m.beatInterval))
			c.Lag = m.expiry.lag
			c.Overdue = now.Sub(m.expiry.arrived) > upFor
			c.Witness = now.Sub(m.expiry.agreedAt) < 2*upFor && t.presence.Up(name, now)
		}
		all = append(all, c)
	}
	return all
}

// ClockOff returns how far this machine's wall clock is ahead of the others, or 0 without any reports; see [Middle]. It
// compares the clocks as of each report, so sleep since then does not look like an offset.
func (t *Table) ClockOff(now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	var offs []time.Duration
	for _, m := range t.members {
		if m.wall.isRecent(now) {
			// Round(0) drops the monotonic reading, so that the wall clocks are compared.
			offs = append(offs, m.wall.arrived.Round(0).Sub(m.wall.shown))
		}
	}
	return Middle(offs)
}

// Middle returns the offset of a clock, given its offsets from other clocks. The result is zero unless the clock is
// ahead of more than half of them, or behind more than half. Middle sorts offs.
func Middle(offs []time.Duration) time.Duration {
	if len(offs) == 0 {
		return 0
	}
	slices.Sort(offs)
	// Of the two medians, take the one nearer to zero, or zero if their signs differ.
	return min(max(0, offs[(len(offs)-1)/2]), offs[len(offs)/2])
}
