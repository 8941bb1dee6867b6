package members_test

import (
	"testing"
	"time"

	"dht/events"
)

// Node a judges whether it is remote. Node b is up, and c is up or down.
func TestTable_IsRemote(t *testing.T) {
	type measured struct {
		roundTrip time.Duration
		samples   int
	}
	var (
		never    = measured{}
		near     = measured{time.Millisecond, 5}
		far      = measured{60 * time.Millisecond, 5}
		unsteady = measured{60 * time.Millisecond, 1}
	)

	for _, tt := range []struct {
		name   string
		b, c   measured
		cIsUp  bool
		remote bool
	}{
		{"all are far", far, far, true, true},
		{"one is near", far, near, true, false},
		{"one has yet to be measured", far, never, true, false},
		{"the near one is down", far, near, false, false},
		{"the far one is down", near, far, false, false},
		{"one has been down since the start", far, never, false, true},
		{"one went down before its distance was steady", far, unsteady, false, true},
		{"one has been down since the start, on a fast network", near, never, false, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			table := tableOfVoters(t, noon, "a", "b", "c")
			now := noon
			for second := range 5 {
				now = now.Add(time.Second)
				table.Beat(events.Beat{Node: "b"}, events.PathNATS, now)
				if tt.cIsUp {
					table.Beat(events.Beat{Node: "c"}, events.PathNATS, now)
				}
				for name, m := range map[string]measured{"b": tt.b, "c": tt.c} {
					if second < m.samples {
						table.Link(name).Observe(now.Add(-m.roundTrip), now)
					}
				}
			}

			if got := table.IsRemote(now); got != tt.remote {
				t.Errorf("IsRemote() = %v, want %v", got, tt.remote)
			}
		})
	}
}
