package host_test

import (
	"testing"
	"time"

	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// routed returns a cluster file of three nodes, each with its own NATS server and an unused route address.
func routed(tb testing.TB) *configs.Config {
	tb.Helper()
	c := hosttest.Config(events.Cluster{Name: "three", Epoch: 1, Copies: 1, Nodes: []events.Member{
		{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: `prefix "m"`}, {Name: "android", Rule: "otherwise"}}},
		"", tb.TempDir())
	for i := range c.Nodes {
		c.Nodes[i].Route = needs.Addr(tb)
	}
	return c
}

// startAlone returns how long the first of three nodes takes to open.
func startAlone(tb testing.TB, c *configs.Config) time.Duration {
	tb.Helper()
	begun := time.Now()
	n, err := host.Open(tb.Context(), host.Options{Config: c, Node: c.Nodes[0]})
	if err != nil {
		tb.Fatal(err)
	}
	took := time.Since(begun)
	hosttest.Close(tb, n)
	return took
}

// A node recognizes the peers whose routes refuse connections. The tests of package bus show that it then does not wait
// for them.
func TestOpen_DetectsAbsentPeers(t *testing.T) {
	t.Parallel()
	c := routed(t)
	f := hosttest.New(t)
	f.Start(host.Options{Config: c, Node: c.Nodes[0]})
	for _, peer := range c.Nodes[1:] {
		needs.Until(t, "linux still waits for "+peer.Name,
			func() bool { return host.KnownAbsent(f.Nodes["linux"], peer.Name) })
	}
}

// BenchmarkOpen starts a node whose peers are down.
func BenchmarkOpen(b *testing.B) {
	c, took := routed(b), time.Duration(0)
	for b.Loop() {
		took += startAlone(b, c)
	}
	b.ReportMetric(float64(took.Milliseconds())/float64(b.N), "ms/start")
}
