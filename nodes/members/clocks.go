package members

import (
	"slices"
	"time"

	"dht/events"
)

// clock is what a node's wall clock showed, and the date by which its values end, when it said so.
type clock struct {
	at         time.Time
	wall, date time.Time
}

// clocksFor is how long such a word counts.
const clocksFor = 3 * time.Duration(events.LeafInterval) * events.BeatEvery

// tells takes what a node says of its clock, in unix milliseconds. One that has just started, or is of an
// earlier version, does not say the date.
func (m *member) tells(wall, date int64, now time.Time) {
	if wall == 0 {
		return
	}
	if m.clock = (clock{now, time.UnixMilli(wall), time.UnixMilli(wall)}); date != 0 {
		m.clock.date = time.UnixMilli(date)
	}
}

// Clocks are what the other nodes' wall clocks show now, as far as they have said so lately.
func (t *Table) Clocks(now time.Time) []time.Time {
	return t.clocks(now, func(c *clock) time.Time { return c.wall })
}

// Dates are those by which the other nodes' values end.
func (t *Table) Dates(now time.Time) []time.Time {
	return t.clocks(now, func(c *clock) time.Time { return c.date })
}

func (t *Table) clocks(now time.Time, of func(*clock) time.Time) (all []time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range t.members {
		if ago := now.Sub(m.clock.at); !m.clock.at.IsZero() && ago < clocksFor {
			all = append(all, of(&m.clock).Add(ago))
		}
	}
	return all
}

// ClockOff is how far this machine's wall clock is ahead of the others', see [Middle]; zero where none was heard. It
// was so as each of them said its own: a machine that has slept since then has no wrong clock.
func (t *Table) ClockOff(now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	var offs []time.Duration
	for _, m := range t.members {
		if !m.clock.at.IsZero() && now.Sub(m.clock.at) < clocksFor {
			offs = append(offs, m.clock.at.Round(0).Sub(m.clock.wall))
		}
	}
	return Middle(offs)
}

// Middle is by how much a clock is off that differs by offs from others: zero unless it is ahead of more than half of
// them, or behind. It sorts offs.
func Middle(offs []time.Duration) time.Duration {
	if len(offs) == 0 {
		return 0
	}
	slices.Sort(offs)
	return min(max(0, offs[(len(offs)-1)/2]), offs[len(offs)/2])
}
