package bus

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/members"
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
				lost = all.receive(p)
			default:
				lost = all.compare(p, time.Unix(int64(i), 0), 2*time.Second)
			}
			if lost != strings.HasSuffix(step, "!") {
				t.Errorf("%s: step %d of %q: lost = %t", name, i+1, script, lost)
			}
		}
	}
}
