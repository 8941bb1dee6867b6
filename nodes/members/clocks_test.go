package members_test

import (
	"testing"
	"time"

	"dht/events"
)

// A clock is wrong if it differs from those of most other nodes. A single wrong peer, or readings from long ago, do not
// make this node's clock look wrong.
func TestTable_ClockOff(t *testing.T) {
	const ahead, behind = 2 * time.Hour, -2 * time.Hour
	for name, tt := range map[string]struct {
		others []time.Duration // offsets from this node's clock
		later  time.Duration
		want   time.Duration
	}{
		"no heartbeats":                       {nil, 0, 0},
		"the only other differs":              {[]time.Duration{ahead}, time.Second, behind},
		"both others differ":                  {[]time.Duration{behind, behind - time.Second}, time.Second, ahead},
		"one other is ahead":                  {[]time.Duration{ahead, 0}, time.Second, 0},
		"one other is behind":                 {[]time.Duration{0, behind}, time.Second, 0},
		"the readings are old":                {[]time.Duration{ahead, ahead}, time.Hour, 0},
		"small offsets in both directions":    {[]time.Duration{-time.Second, time.Second}, time.Second, 0},
		"the others disagree with each other": {[]time.Duration{ahead, ahead * 1000}, time.Second, behind},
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
