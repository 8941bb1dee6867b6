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

// routed is a cluster file of three nodes that each bring a NATS server, to be joined where
// nobody listens yet.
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

// startAlone is how long the first of three nodes takes until it answers.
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

// TestOpen_WaitsForNobodyWhoIsAbsent: a node that listened for others as long as it may would take
// 250 ms every time, however idle the machine.
func TestOpen_WaitsForNobodyWhoIsAbsent(t *testing.T) {
	t.Parallel()
	c, took := routed(t), time.Duration(0)
	for range 50 {
		if took = startAlone(t, c); took < 250*time.Millisecond {
			return
		}
	}
	t.Errorf("the first node takes %v to start, again and again", took)
}

// BenchmarkOpen starts a node whose peers are not there.
func BenchmarkOpen(b *testing.B) {
	c, took := routed(b), time.Duration(0)
	for b.Loop() {
		took += startAlone(b, c)
	}
	b.ReportMetric(float64(took.Milliseconds())/float64(b.N), "ms/start")
}
