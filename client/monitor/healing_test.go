package monitor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"dht/client"
	"dht/events"
)

func TestFindings_HealingAndSpace(t *testing.T) {
	info := events.Info{Cluster: events.Cluster{Lost: map[string]uint64{"old": 2, "seen": 3}},
		Disk: events.Disk{Free: 900e6, Size: 20e9},
		Healing: events.Healing{AfterMS: 24 * 3600e3, DownMS: map[string]int64{"pi": 192e3, "phone": 5e3},
			Blocked: map[string]string{"phone": "it is a leaf"},
			Removals: []events.Removal{{Node: "old", Epoch: 2, Time: time.Unix(0, 0)},
				{Node: "seen", Epoch: 3, Acknowledged: true}, {Node: "pi", Epoch: 4}}}}
	nodes := []client.NodeStatus{{Name: "nas", Up: true, Info: info}, {Name: "pi"}, {Name: "phone"}}
	reports := Poll{}.Next(nodes).Reports
	want := []string{
		"The cluster removed old on 1970-01-01 at 00:00 UTC, because it stayed down. " +
			"clear this with dht acknowledge old",
		"The cluster will remove pi once it has been down for 24h; 3m12s so far.",
		"The cluster does not remove phone by itself: it is a leaf.",
		"nas has only 900 MB of disk space left. free some, or run dht balance",
	}
	var got []string
	for _, f := range Findings(reports, nil)[1:] {
		got = append(got, strings.TrimSpace(f.Problem+" "+f.Advice))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}
