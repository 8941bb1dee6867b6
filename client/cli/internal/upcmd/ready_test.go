package upcmd

import (
	"testing"

	"dht/events"
)

func TestWillRedial(t *testing.T) {
	list := []process{{name: "linux", command: "dht node linux"}, {name: "mac", command: "dht node mac"}}
	for name, tc := range map[string]struct {
		link     events.Link
		uptimeMS int64
		want     bool
	}{
		"a dial that was too early":  {events.Link{To: "mac", State: events.LinkDown}, 500, true},
		"a link that stays down":     {events.Link{To: "mac", State: events.LinkDown}, 10_000, false},
		"a node on another machine":  {events.Link{To: "pi", State: events.LinkDown}, 500, false},
		"a link that was not needed": {events.Link{To: "mac", State: events.LinkIdle}, 500, false},
	} {
		info := events.Info{UptimeMS: tc.uptimeMS, Links: []events.Link{tc.link}}
		if got := willRedial(info, list); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}
