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

// The estimate of a peer's expiry clock is a lower bound, so that no value expires early. It never goes back while the
// same process runs, so that no expired value returns.
func TestTable_PeerExpiryClock(t *testing.T) {
	type report struct {
		info     bool // or a heartbeat
		run      events.Version
		at, date int // milliseconds after noon; a date of 0 is none
	}
	const none = -1
	begin := report{true, first, 0, 5000}
	for _, tt := range []struct {
		name      string
		reports   []report
		at        int
		date, lag int
	}{
		{"as reported", []report{begin}, 0, 5000, 0},
		{"it may run a little slower", []report{begin}, 2000, 6998, 0},
		{"a heartbeat raises it", []report{begin, {false, first, 1000, 9000}}, 1000, 9000, 0},
		{"a delayed heartbeat", []report{begin, {false, first, 1000, 5500}}, 1000, 5999, 499},
		{"the next one is on time", []report{begin, {false, first, 1000, 5500}, {false, first, 2000, 7000}},
			2000, 7000, 0},
		{"a heartbeat without a date", []report{begin, {false, first, 1000, 0}}, 2000, 6998, 0},
		{"a heartbeat of an unknown process", []report{begin, {false, second, 1000, 9000}}, 1000, 5999, 0},
		{"a new process", []report{begin, {true, second, 1000, 2000}}, 1000, 2000, 0},
		{"its clock has not begun", []report{begin, {true, second, 1000, 0}}, 1000, none, 0},
		{"the date is too old", []report{begin, {false, first, 30_000, 0}}, 30_000, none, 0},
	} {
		table := table(t, cluster(1))
		for _, r := range tt.reports {
			wall, date := after(r.at).UnixMilli(), after(r.date).UnixMilli()
			if r.date == 0 {
				date = 0
			}
			if r.info {
				table.RecordInfo(events.Info{Node: "mac", ID: r.run, Time: wall, Date: date},
					events.PathNATS, after(r.at))
			} else {
				table.Beat(events.Beat{Node: "mac", Run: r.run, Time: wall, Date: date}, events.PathNATS, after(r.at))
			}
		}

		want := after(tt.date)
		if tt.date == none {
			want = time.Time{}
		}
		got := table.Clocks(after(tt.at), noon)
		if len(got) != 1 {
			t.Fatalf("%s: got %d clocks, want 1", tt.name, len(got))
		}
		if c := got[0]; !c.Date.Equal(want) || c.Lag.Milliseconds() != int64(tt.lag) || !c.Wall.Equal(after(tt.at)) {
			t.Errorf("%s: got %+v, want the date %v and a lag of %d ms", tt.name, c, want, tt.lag)
		}
		if old := table.Clocks(after(tt.at+30_000), noon); len(old) > 0 {
			t.Errorf("%s: the clocks are still used after 30 s", tt.name)
		}
	}
}

// A peer is a witness while it is up, and its expiry clock has recently agreed with this node's.
func TestTable_Witness(t *testing.T) {
	table := table(t, cluster(1))
	for _, step := range []struct {
		name             string
		at               int // milliseconds after noon
		reports          bool
		ahead            time.Duration // of this node's expiry clock
		witness, overdue bool
	}{
		{"it is ahead", 0, true, time.Second + 1, false, false},
		{"it is behind", 1000, true, -time.Second - 1, false, false},
		{"it agrees", 2000, true, time.Second, true, false},
		{"it has just agreed", 7000, true, time.Hour, true, false},
		{"that was long ago", 8000, true, time.Hour, false, false},
		{"it agrees again", 9000, true, 0, true, false},
		{"one heartbeat is missing", 11_000, false, 0, true, false},
		{"it is down", 12_500, false, 0, false, true},
	} {
		now := after(step.at)
		table.Beat(events.Beat{Node: "linux"}, events.PathNATS, now)
		if step.reports {
			table.RecordInfo(events.Info{Node: "mac", Time: now.UnixMilli(), Date: now.UnixMilli()},
				events.PathNATS, now)
		}
		if c := table.Clocks(now, now.Add(-step.ahead))[0]; c.Witness != step.witness || c.Overdue != step.overdue {
			t.Errorf("%s: got %+v, want Witness %v and Overdue %v", step.name, c, step.witness, step.overdue)
		}
	}
}
