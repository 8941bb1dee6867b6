package timeline

import (
	"testing"
	"time"

	"dht/nodes/history"
)

const (
	minute = int64(time.Minute / time.Millisecond)
	hour   = 60 * minute
	noon   = 1_790_000_000_000
)

type reading = history.ClockReading

// In each case a node has started at noon with a correct clock. Times are relative to that.
func TestTimeline(t *testing.T) {
	type mark struct{ expiry, earliest, latest int64 }
	for _, tt := range []struct {
		name     string
		readings []reading
		marks    []mark
	}{
		{
			name:     "a restart changes nothing",
			readings: []reading{{Time: 2 * hour, Skipped: hour, Run: 2}},
			marks:    []mark{{-hour, -hour, -hour}, {minute, minute, minute}, {3 * hour, 3 * hour, 3 * hour}},
		},
		{
			name: "a boot before the last mark is corrected",
			readings: []reading{
				{Time: hour, Offset: hour, Run: 2},
				{Time: 2 * hour, Offset: -4 * hour, Run: 2, Uptime: hour, Shift: 5 * hour},
				{Time: 6*hour + minute, Skipped: 4 * hour, Run: 2, Uptime: hour + minute, Shift: 5 * hour},
			},
			marks: []mark{{minute, minute, minute}, {hour + minute, 5*hour + minute, 5*hour + minute}},
		},
		{
			name:     "an early jump forward is a correction or a pause",
			readings: []reading{{Time: 2 * hour, Skipped: hour, Uptime: hour, Shift: hour}},
			marks:    []mark{{minute, minute, hour + minute}, {3 * hour, 3 * hour, 3 * hour}},
		},
		{
			name:     "a jump forward after a day is a pause",
			readings: []reading{{Time: 31 * hour, Skipped: hour, Uptime: 30 * hour, Shift: hour}},
			marks:    []mark{{minute, minute, minute}, {32 * hour, 32 * hour, 32 * hour}},
		},
		{
			name: "clocks that were ahead for a while",
			readings: []reading{
				{Time: 6 * hour, Skipped: 5 * hour, Uptime: hour, Shift: 5 * hour},
				{Time: 8 * hour, Offset: 5 * hour, Uptime: 3 * hour, Shift: 20},
			},
			marks: []mark{{minute, minute, minute}, {7 * hour, 2 * hour, 2 * hour}, {9 * hour, 4 * hour, 4 * hour}},
		},
		{
			name: "clocks that were ahead until a restart",
			readings: []reading{
				{Time: 6 * hour, Skipped: 5 * hour, Uptime: hour, Shift: 5 * hour},
				{Time: 8 * hour, Offset: 4 * hour, Run: 2},
			},
			marks: []mark{{minute, minute, minute}, {7 * hour, 2 * hour, 2 * hour}, {9 * hour, 5 * hour, 5 * hour}},
		},
		{
			name: "a process that never saw the right time",
			readings: []reading{
				{Time: 30 * hour, Offset: 10 * hour, Run: 2},
				{Time: 40 * hour, Skipped: 8 * hour, Run: 3},
			},
			marks: []mark{{minute, minute, minute}, {31 * hour, 30 * hour, 39 * hour}},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			readings := append([]reading{{}}, tt.readings...)
			for i := range readings {
				readings[i].Time += noon
			}
			line := New(readings, noon+50*hour)
			for _, want := range tt.marks {
				expiry := noon + want.expiry
				got := mark{want.expiry, line.earliest(expiry) - noon, line.latest(expiry) - noon}
				if got != want {
					t.Errorf("got %+v, want %+v", got, want)
				}
				q := line.Query(history.Query{From: noon + want.latest - 1, To: noon + want.earliest})
				if q.From >= expiry || q.To < expiry {
					t.Errorf("a query around %+v selects %d to %d", want, q.From-noon, q.To-noon)
				}
			}
		})
	}
}

func TestTimeline_HistoryWithoutReadingsMayHaveBeenAhead(t *testing.T) {
	line := New([]reading{{Time: noon + 2*hour, Offset: 2 * hour}}, noon+3*hour)
	got := line.interval(history.Interval{Earliest: noon - hour, Latest: noon - hour})
	if want := (history.Interval{Earliest: noon - 3*hour, Latest: noon - hour}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
