package events_test

import (
	"testing"
	"time"

	"dht/events"
)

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
