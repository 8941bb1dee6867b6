package host_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/store/storetest"
)

// increment adds one to a counter, with a request that is marked as resent.
func increment(t *testing.T, n *host.Node, id string) events.Answer {
	t.Helper()
	conn, err := nats.Connect(n.NATSAddr(), nats.Timeout(needs.Patience))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	r := events.Request{Key: []byte("counter"), Update: events.UpdateAdd, Value: []byte("1"), ID: []byte(id), Sent: 1}
	reply, err := conn.Request("dht.update", events.AppendRequests(nil, r), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	answers, err := events.DecodeAnswers(reply.Data)
	if err != nil {
		t.Fatal(err)
	}
	return answers[0]
}

// After a clean stop, a node remembers the outcomes of earlier writes. After a crash, it answers a resent write with
// unknown.
func TestRestart_RemembersWrites(t *testing.T) {
	t.Parallel()
	config := hosttest.Config(events.Cluster{Name: "one", Epoch: 1, Copies: 1,
		Nodes: []events.Member{{Name: "linux", Rule: "otherwise"}}}, "", t.TempDir())
	start := func() *host.Node {
		n, err := host.Open(t.Context(), host.Options{Config: config, Node: config.Nodes[0]})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { hosttest.Close(t, n) })
		return n
	}
	n := start()
	first := increment(t, n, "first")
	if string(first.Value) != "1" {
		t.Fatalf("a resent write on a new node: got %+v, want 1", first)
	}
	hosttest.Close(t, n)

	n = start()
	if a := increment(t, n, "first"); string(a.Value) != "1" || a.Version != first.Version {
		t.Errorf("a write from before the stop: %+v, want %+v", a, first)
	}
	if a := increment(t, n, "second"); string(a.Value) != "2" {
		t.Errorf("a write that never arrived: %+v, want 2", a)
	}
	crashed := filepath.Join(t.TempDir(), "linux")
	storetest.CopyRunning(t, crashed, n.Journal())
	hosttest.Close(t, n)

	config.Nodes[0].Data = crashed
	if a := increment(t, start(), "second"); a.Code != events.ErrUnknown {
		t.Errorf("after a crash: got %+v, want unknown", a)
	}
}
