package events_test

import (
	"testing"
	"time"

	"dht/events"
)

// fakeClock is a manually advanced clock. Its times have no monotonic reading.
type fakeClock struct {
	now   time.Time
	slept time.Duration
}

func (m *fakeClock) calendar() *events.Calendar {
	c := events.NewCalendarWithSleep(func() time.Time { return m.now }, func() time.Duration { return m.slept })
	c.BeginAt(m.now)
	return c
}

// A small difference to the wall clocks is corrected slowly in both directions, so that no TTL is cut short.
func TestCalendar_Slews(t *testing.T) {
	for _, off := range []time.Duration{900 * time.Millisecond, -900 * time.Millisecond, -3 * time.Second} {
		m := &fakeClock{now: time.UnixMilli(1_790_000_000_000)}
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
	m := &fakeClock{now: time.UnixMilli(1_790_000_000_000)}
	c, start := m.calendar(), m.now
	want := func(now, latest, agreed time.Duration) {
		t.Helper()
		date, bound := c.Bounds()
		got := [3]time.Duration{date.Sub(start), bound.Sub(start), c.Agreed().Sub(start)}
		if got != [3]time.Duration{now, latest, agreed} {
			t.Errorf("now, latest, agreed = %v, want %v, %v, %v", got, now, latest, agreed)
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

// The expiry clock ignores one wrong wall clock of three, follows a majority after a while, and never goes back.
func TestCalendar(t *testing.T) {
	start := time.Now()
	now, noon := start, time.UnixMilli(1_790_000_000_000)
	c := events.NewCalendar(func() time.Time { return now })
	if c.Now().After(noon) {
		t.Error("the expiry clock is past the start time before Begin, so values could expire early")
	}
	c.Begin([]time.Time{noon.Add(time.Hour), noon, noon}, noon.Add(-time.Hour))
	advance := func(seconds int, clocks ...time.Duration) time.Duration {
		for range seconds {
			now = now.Add(time.Second)
			var readings []time.Time
			for _, off := range clocks {
				readings = append(readings, noon.Add(now.Sub(start)+off))
			}
			c.Hear(readings, 3)
		}
		return c.Now().Sub(noon.Add(now.Sub(start))).Round(time.Second)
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
		if got := advance(test.seconds, test.clocks...); got != test.ahead {
			t.Errorf("after %d s with wall clocks ahead by %v: the expiry clock is ahead by %v, want %v",
				test.seconds, test.clocks, got, test.ahead)
		}
	}
}
