package dhttest_test

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"testing"

	"go.uber.org/goleak"

	"dht/client"
	"dht/client/dhttest"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

func TestMain(m *testing.M) {
	needs.Isolate()
	goleak.VerifyTestMain(m)
}

// BenchmarkNewCluster measures the time until the first put, which should stay under a second.
func BenchmarkNewCluster(b *testing.B) {
	for _, copies := range []int{1, 3} {
		b.Run(fmt.Sprint(copies, " copies"), func(b *testing.B) {
			for b.Loop() {
				cluster := dhttest.NewCluster(b, 3, dhttest.Copies(copies))
				if _, err := cluster.Client().Put(b.Context(), []byte("k"), []byte("v")); err != nil {
					b.Fatal(err)
				}

				b.StopTimer()
				for _, n := range cluster.Nodes {
					n.Stop()
				}
				b.StartTimer()
			}
		})
	}
}

func TestNode_RestartsWithItsDataAndAddresses(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	cluster := dhttest.NewCluster(t, 3, func(c *configs.Config) { c.Nodes[1].Rule = `prefix "mine/"` })
	c, n, key := cluster.Client(), cluster.Nodes[1], []byte("mine/k")
	if r, err := c.Put(t.Context(), key, []byte("v")); err != nil || r.Node != n.Name {
		t.Fatalf("put: stored by %s, %v", r.Node, err)
	}
	n.Stop()
	n.Stop()
	if conn, err := net.Dial("tcp", n.Redis); err == nil {
		conn.Close()
		t.Error("a stopped node accepts connections")
	}
	if _, err := cluster.Client().Get(t.Context(), key); !errors.Is(err, events.ErrOwnerOffline) {
		t.Errorf("get while the owner is stopped: %v", err)
	}
	n.Start()
	n.Start()
	overNATS, err := client.Connect(client.Options{Servers: []string{n.NATS}})
	if err != nil {
		t.Fatal(err)
	}
	defer overNATS.Close()
	overTCP, err := client.ConnectTCP(t.Context(), n.Redis, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer overTCP.Close()
	for name, c := range map[string]*client.Client{"old": c, "NATS": overNATS, "TCP": overTCP} {
		if r, err := c.Get(t.Context(), key); err != nil || string(r.Value) != "v" {
			t.Errorf("%s client: got %q, %v; want v", name, r.Value, err)
		}
	}
	defer http.DefaultClient.CloseIdleConnections()
	resp, err := http.Get(n.HTTP + "/v1/keys/mine/k")
	if err != nil {
		t.Fatal(err)
	}
	if resp.Body.Close(); resp.StatusCode != http.StatusOK {
		t.Errorf("HTTP: %s, want 200", resp.Status)
	}
}

func TestNewCluster_ParallelTestsAreSeparate(t *testing.T) {
	for size := 1; size <= 3; size++ {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			sum, _, err := dhttest.NewCluster(t, size).Client().Add(t.Context(), []byte("count"), 1)
			if sum != 1 || err != nil {
				t.Errorf("got %d, %v; want 1", sum, err)
			}
		})
	}
}
