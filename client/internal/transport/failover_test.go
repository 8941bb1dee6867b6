package transport

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker/network"
	"dht/events"
	"dht/nodes/nodetest/needs"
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

// The first server delivers no heartbeats. Of the three pings that examine it, the second and third must be answered
// promptly. A late answer proves nothing, so it must not use up the client's one attempt to leave.
func TestFailover_LatePingOfAnIsolatedServer(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for heartbeats")
	}
	t.Parallel()
	m, err := placement.New(events.Cluster{Name: "one", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "a", Rule: "otherwise"}}})
	if err != nil {
		t.Fatal(err)
	}

	for _, late := range []int{2, 3} {
		t.Run(fmt.Sprint("ping ", late), func(t *testing.T) {
			t.Parallel()
			isolated, other := network.Open(t, startServer(t, 0), 0), startServer(t, 0)
			pings := 0
			delay := OnLate(func() {
				if pings++; pings == late {
					isolated.Pause(2 * pingGrace)
				}
			})
			options := []nats.Option{nats.DontRandomize(), delay}
			conn, err := DialNATS(t.Context(), []string{isolated.Addr(), other}, options, needs.Patience)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()

			var heard heartbeatLog
			heard.reset(m, []events.Info{{Node: "a"}}, time.Now())
			server := newServerPinger(conn)
			defer server.close()
			startFailover(server, &heard)

			needs.Until(t, "the client stays with the isolated server", func() bool { return conn.ConnectedAddr() == other })
		})
	}
}
