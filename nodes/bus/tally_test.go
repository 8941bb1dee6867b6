package bus

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/members"
	"dht/nodes/published"
)

// In a script, "m3" is the arrival of message 3, "h3" a heartbeat that announces it, and "s3" the start of the reports
// after it. A second passes with each step. A capital letter stands for another process, and "!" marks a loss.
func TestTally(t *testing.T) {
	for name, script := range map[string]string{
		"all arrive":                        "s0 m1 m2 h2 h2 h2",
		"a gap":                             "s0 m1 m3! m4 h4 h4 h4",
		"the first is lost":                 "s0 m2!",
		"the last are lost":                 "s0 m1 h3 h3 h3! h3 h3 h3 m4",
		"a heartbeat overtakes":             "s0 h2 h2 m1 m2 h2 h2",
		"a backlog drains":                  "s0 h9 h9 m1 h9 h9 m2 h9 h9 m3",
		"a loss continues":                  "s0 h1 h2 h3! h4 h5 h6!",
		"published before the subscription": "s7 h7 h7 h7 m8",
		"arrives before the start":          "m8 m9 s7 m10",
		"counted before the start":          "s7 m6 m7 m8",
		"lost just after the start":         "s7 m9!",
		"a restart":                         "s7 M1 m8 M2 H2 H2 H2",
		"lost after a restart":              "s7 M2!",
	} {
		var all tally
		for i, step := range strings.Fields(script) {
			var kind rune
			var p members.Published
			if _, err := fmt.Sscanf(step, "%c%d", &kind, &p.Count); err != nil {
				t.Fatal(err)
			}
			if kind < 'a' {
				p.Run = events.Version{1}
			}

			lost := false
			switch kind {
			case 's':
				all.start([]members.Published{p})
			case 'm', 'M':
				_, lost = all.receive(p, time.Unix(int64(i), 0))
			default:
				_, lost = all.compare(p, time.Unix(int64(i), 0), 2*time.Second)
			}
			if lost != strings.HasSuffix(step, "!") {
				t.Errorf("%s: step %d of %q: lost = %t", name, i+1, script, lost)
			}
		}
	}
}

func TestTally_NamesTheApplications(t *testing.T) {
	var all tally
	all.start([]members.Published{{Count: 7, ByApp: "a=4 b=3"}})

	for second, tt := range []struct {
		name      string
		isMessage bool // or else a heartbeat
		count     uint64
		byApp     string
		want      string // the applications, and the second in which the loss was noticed
	}{
		{"before the start", false, 7, "a=4 b=3", ""},
		{"no loss", true, 8, "a=5", ""},
		{"a gap of the same application", true, 10, "a=7", "[a] 2"},
		{"a gap of others", true, 13, "a=8", "[] 3"},
		{"a message shows one", true, 14, "b=5", "[b] 3"},
		{"a heartbeat shows the other", false, 14, "a=8 b=5 c=1", "[c] 3"},
		{"only once", false, 14, "a=8 b=5 c=1", ""},
		{"a late heartbeat", false, 8, "a=5 b=3", ""},
		{"the last messages may be on their way", false, 16, "a=8 b=6 c=2", ""},
		{"they are lost", false, 16, "a=8 b=6 c=2", "[b c] 8"},
		{"afterwards", true, 17, "a=9", ""},
		{"a message without counts", true, 18, "", ""},
		{"a gap in those", true, 20, "", "[*] 12"},
		{"its heartbeat", false, 21, "", ""},
		{"its last message is lost", false, 21, "", "[*] 13"},
	} {
		p := members.Published{Count: tt.count, ByApp: tt.byApp}
		now := time.Unix(int64(second), 0)
		var g gap
		var lost bool
		if tt.isMessage {
			g, lost = all.receive(p, now)
		} else {
			g, lost = all.compare(p, now, time.Second)
		}

		got := ""
		if lost {
			got = fmt.Sprint(slices.Sorted(slices.Values(g.apps)), g.noticed.Unix())
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

// Any client of the bus can send the headers.
func TestTally_BoundsTheApplications(t *testing.T) {
	var all tally
	for i := range uint64(1000) {
		if _, lost := all.receive(members.Published{Count: i, ByApp: fmt.Sprintf("%d=5", i)}, time.Time{}); lost {
			t.Fatal("a loss was reported before the start")
		}
	}
	if got := len(all.publisher(events.Version{}).byApp); got != published.MaxApps+1 {
		t.Errorf("the tally has %d applications, want %d", got, published.MaxApps+1)
	}

	all.start(nil)
	if _, lost := all.receive(members.Published{Count: 1000, ByApp: "0=7"}, time.Time{}); !lost {
		t.Error("a full tally misses the loss of an application that it has")
	}
}
