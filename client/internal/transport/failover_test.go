package transport

import (
	"testing"
	"time"

	"dht/events"
	"dht/nodes/placement"
)

func TestHeartbeatLog(t *testing.T) {
	for _, tc := range []struct {
		name    string
		copies  events.Copies
		beats   []events.Beat
		stopped bool
	}{
		{"all stop", 1, nil, true},
		{"most stop at one copy", 1, []events.Beat{{Node: "a"}}, false},
		{"most stop", 3, []events.Beat{{Node: "a"}}, true},
		{"one stops", 3, []events.Beat{{Node: "a"}, {Node: "b"}}, false},
		{"most shut down", 3, []events.Beat{{Node: "a"}, {Node: "b", Going: true}, {Node: "c", Going: true}}, false},
		{"only a stranger is left", 1, []events.Beat{{Node: "x"}}, true},
	} {
		m, err := placement.New(events.Cluster{Name: "three", Epoch: 1, Copies: tc.copies, Nodes: []events.Member{
			{Name: "a", Rule: "otherwise"}, {Name: "b", Rule: "otherwise"}, {Name: "c", Rule: "otherwise"}}})
		if err != nil {
			t.Fatal(err)
		}
		var h heartbeatLog
		now := time.Now()
		h.reset(m, []events.Info{{Node: "a"}, {Node: "b"}, {Node: "c"}}, now.Add(-2*time.Second))
		for _, b := range tc.beats {
			h.record(&b, now)
		}
		if left, _ := h.untilStopped(now); left <= 0 != tc.stopped {
			t.Errorf("%s: %v left, want stopped = %v", tc.name, left, tc.stopped)
		}
	}
}
