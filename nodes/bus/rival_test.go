package bus_test

import (
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
)

// A node finds that it lacks the writes of a clone, and takes its own store for an older copy. The clone then answers a
// broadcast, and leaves before a direct query reaches it.
func TestServer_OutdatedRivalLeavesEarly(t *testing.T) {
	t.Parallel()
	b := openBroker(t)
	m := mapOf(t, events.Cluster{Name: "two", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: "otherwise"}}})
	server, linux := newServer(t, connect(t, b), m, "linux")
	serveAll(t, server)
	putLamp(t, connect(t, b))

	_, mac := newServer(t, connect(t, b), m, "mac")
	witness := mac.Info()
	witness.Remembers = map[string]events.Version{"linux": events.LastAt(time.Now().Add(time.Hour))}
	if err := linux.HandlePeerInfo(witness, events.PathNATS); err != nil || linux.Warning() == "" {
		t.Fatalf("got %v and the warning %q, want that of an older copy", err, linux.Warning())
	}

	clone := linux.Info()
	clone.ID = events.NewClock(time.Now).Next()
	clone.RestoredUpTo = events.LastAt(time.Now().Add(-time.Hour))
	forge(t, connect(t, b), "dht.info", func(i *events.Info) { *i = clone })
	server.ProbeAll()

	needs.Until(t, "the original still counts as an older copy", func() bool {
		return linux.Warning() == "" && linux.Info().RestoredUpTo.IsZero()
	})
}
