package bus_test

import (
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/replica"
)

// meetClone returns a node that lacks the writes of a clone, and therefore takes its own store for an older copy. When
// the node has the given age, the clone answers its broadcast, but no direct query. meetClone returns once the node
// has handled that answer.
func meetClone(t *testing.T, age time.Duration) *replica.Node {
	t.Helper()
	b := openBroker(t)
	m := mapOf(t, events.Cluster{Name: "two", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: "otherwise"}}})
	var elapsed atomic.Int64
	now := func() time.Time { return time.Now().Add(time.Duration(elapsed.Load())) }
	server, linux := newServerAt(t, now, connect(t, b), m, "linux")
	serveAll(t, server)
	putLamp(t, connect(t, b))

	_, mac := newServer(t, connect(t, b), m, "mac")
	witness := mac.Info()
	witness.Remembers = map[string]events.Version{"linux": events.LastAt(time.Now().Add(time.Hour))}
	if err := linux.HandlePeerInfo(witness, events.PathNATS); err != nil || linux.Warning() == "" {
		t.Fatalf("got %v and the warning %q, want that of an older copy", err, linux.Warning())
	}
	elapsed.Store(int64(age))

	clone := linux.Info()
	clone.ID = events.NewClock(time.Now).Next()
	clone.Unavailable = false // it has taken writes, so its loss was confirmed
	clone.RestoredUpTo = events.LastAt(time.Now().Add(-time.Hour))
	conn := connect(t, b)
	direct, err := conn.SubscribeSync("dht.node.linux.info")
	if err != nil {
		t.Fatal(err)
	}
	forge(t, conn, "dht.info", func(i *events.Info) { *i = clone })
	server.ProbeAll()

	if _, err := direct.NextMsg(needs.Patience); err != nil {
		t.Fatalf("the node does not query its rival: %v", err)
	}
	return linux
}

func TestServer_OutdatedRivalLeavesEarly(t *testing.T) {
	t.Parallel()
	if linux := meetClone(t, 0); linux.Warning() != "" || !linux.Info().RestoredUpTo.IsZero() {
		t.Error("the original still counts as an older copy")
	}
}

// If neither process is a newcomer, the rival may keep running, and then hands nothing over.
func TestServer_LateRivalLeavesTheWarning(t *testing.T) {
	t.Parallel()
	if linux := meetClone(t, time.Minute); linux.Warning() == "" || linux.Info().RestoredUpTo.IsZero() {
		t.Error("the node no longer counts as an older copy")
	}
}
