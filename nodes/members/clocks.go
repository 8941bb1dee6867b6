package members

import (
	"slices"
	"time"

	"dht/events"
)

// reading is a time that another node has said, and when it was heard.
type reading struct{ at, said time.Time }

// clocksFor is how long a reading counts.
const clocksFor = 3 * time.Duration(events.LeafInterval) * events.BeatEvery

// set takes a time in unix milliseconds; 0 is none.
func (r *reading) set(said int64, now time.Time) {
	if said != 0 {
		*r = reading{now, time.UnixMilli(said)}
	}
}

func (r *reading) counts(now time.Time) bool { return !r.at.IsZero() && now.Sub(r.at) < clocksFor }

// Clocks are what the other nodes' wall clocks show now, as far as they have said so lately.
func (t *Table) Clocks(now time.Time) []time.Time {
	return t.readings(now, func(m *member) reading { return m.clock })
}

// Dates are those by which the other nodes' values end. They are taken from answers alone: a beat may have been on its
// way for any time, and a node that began with an old date would let values end early.
func (t *Table) Dates(now time.Time) []time.Time {
	return t.readings(now, func(m *member) reading { return m.date })
}

func (t *Table) readings(now time.Time, of func(*member) reading) (all []time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range t.members {
		if r := of(m); r.counts(now) {
			all = append(all, r.said.Add(now.Sub(r.at)))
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
		if m.clock.counts(now) {
			offs = append(offs, m.clock.at.Round(0).Sub(m.clock.said))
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
