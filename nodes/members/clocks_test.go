package members_test

import (
	"testing"
	"time"

	"dht/events"
)

// TestTable_ClockOff: a clock is wrong that differs from those of most others; one other wrong clock, or a night's sleep,
// makes no wrong one of this.
func TestTable_ClockOff(t *testing.T) {
	const ahead, behind = 2 * time.Hour, -2 * time.Hour
	for name, tt := range map[string]struct {
		others []time.Duration // ahead of this one
		later  time.Duration
		want   time.Duration
	}{
		"nobody was heard":        {nil, 0, 0},
		"the only other differs":  {[]time.Duration{ahead}, time.Second, behind},
		"both others do":          {[]time.Duration{behind, behind - time.Second}, time.Second, ahead},
		"one other is ahead":      {[]time.Duration{ahead, 0}, time.Second, 0},
		"one other is behind":     {[]time.Duration{0, behind}, time.Second, 0},
		"it was long ago":         {[]time.Duration{ahead, ahead}, time.Hour, 0},
		"by a little, both ways":  {[]time.Duration{-time.Second, time.Second}, time.Second, 0},
		"the others differ a lot": {[]time.Duration{ahead, ahead * 1000}, time.Second, behind},
	} {
		table := table(t, cluster(1))
		for i, off := range tt.others {
			table.Beat(events.Beat{Node: []string{"mac", "android"}[i], Run: first, Map: table.View().Map.ID(),
				Time: noon.Add(off).UnixMilli()}, events.PathNATS, noon)
		}
		if got := table.ClockOff(noon.Add(tt.later)); got != tt.want {
			t.Errorf("%s: off by %v, want %v", name, got, tt.want)
		}
	}
}
