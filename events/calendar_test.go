package events_test

import (
	"testing"
	"time"

	"dht/events"
)

// machine is a clock that a test advances. Its times have no monotonic reading.
type machine struct {
	now   time.Time
	slept time.Duration
}

func (m *machine) calendar() *events.Calendar {
	c := events.NewCalendarWithSleep(func() time.Time { return m.now }, func() time.Duration { return m.slept })
	c.BeginAt(m.now)
	return c
}

// A small difference to the wall clocks is corrected slowly in both directions, so that no TTL is cut short.
func TestCalendar_Slews(t *testing.T) {
	for _, off := range []time.Duration{900 * time.Millisecond, -900 * time.Millisecond, -3 * time.Second} {
		m := &machine{now: time.UnixMilli(1_790_000_000_000)}
		c := m.calendar()
		c.Follow(m.now.Add(-min(off, 0)), time.Time{}) // ahead of the wall clock where off is negative
		for range 2 * 3600 {
			before := c.Now()
			m.now = m.now.Add(time.Second)
			c.Hear([]time.Time{m.now.Add(max(off, 0))}, 1)
			if passed := c.Now().Sub(before); (passed - time.Second).Abs() > time.Millisecond {
				t.Fatalf("off by %v: a second took %v", off, passed)
			}
		}
		if left := c.Now().Sub(m.now.Add(max(off, 0))); left.Abs() > 11*time.Millisecond {
			t.Errorf("off by %v: still off by %v after two hours", off, left)
		}
	}
}

func TestCalendar_Follow(t *testing.T) {
	m := &machine{now: time.UnixMilli(1_790_000_000_000)}
	c, start := m.calendar(), m.now
	want := func(now, latest, agreed time.Duration) {
		t.Helper()
		date, bound := c.Bounds()
		got := [3]time.Duration{date.Sub(start), bound.Sub(start), c.Agreed().Sub(start)}
		if got != [3]time.Duration{now, latest, agreed} {
			t.Errorf("date, latest, agreed = %v, want %v, %v, %v", got, now, latest, agreed)
		}
	}
	c.Follow(start.Add(-time.Hour), start.Add(time.Minute))
	want(0, time.Minute, 0)
	c.Follow(start.Add(time.Minute), start.Add(time.Minute))
	want(time.Minute, time.Minute, 0)
	m.now = m.now.Add(time.Minute)
	want(2*time.Minute, 2*time.Minute, 2*time.Minute)
	m.slept = time.Hour
	c.Hear(nil, 3)
	want(62*time.Minute, 62*time.Minute, 62*time.Minute)
}

// TestCalendar sets wall clocks of three nodes: one alone changes no date, two do after a while, and back it never goes.
func TestCalendar(t *testing.T) {
	begun := time.Now()
	now, noon := begun, time.UnixMilli(1_790_000_000_000)
	c := events.NewCalendar(func() time.Time { return now })
	if c.Now().After(noon) {
		t.Error("something has ended before it has begun")
	}
	c.Begin([]time.Time{noon.Add(time.Hour), noon, noon}, noon.Add(-time.Hour))
	pass := func(seconds int, clocks ...time.Duration) time.Duration {
		for range seconds {
			now = now.Add(time.Second)
			var said []time.Time
			for _, off := range clocks {
				said = append(said, noon.Add(now.Sub(begun)+off))
			}
			c.Hear(said, 3)
		}
		return c.Now().Sub(noon.Add(now.Sub(begun))).Round(time.Second)
	}
	const decades = 70 * 365 * 24 * time.Hour
	for _, test := range []struct {
		seconds int
		clocks  []time.Duration
		ahead   time.Duration
	}{
		{60, []time.Duration{0, 0, 0}, 0},
		{60, []time.Duration{0, 0, decades}, 0},
		{5, []time.Duration{decades, decades, decades}, 0},
		{60, []time.Duration{-decades}, 0},
		{20, []time.Duration{0, time.Hour, 2 * time.Hour}, time.Hour},
		{60, []time.Duration{-time.Hour, -time.Hour, -time.Hour}, time.Hour},
	} {
		if got := pass(test.seconds, test.clocks...); got != test.ahead {
			t.Errorf("for %d s clocks are ahead by %v: it is by %v, want %v", test.seconds, test.clocks, got, test.ahead)
		}
	}
}
