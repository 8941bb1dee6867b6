package redis_test

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// No request is sent to a node that is known to be down. The command fails at once and reports that nothing was done.
func TestServer_SendsNothingToDownNode(t *testing.T) {
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	v := connect(t, serve(t, c, redistest.Options{}).addr("mac"))
	v.want("SET l1 v", "+OK\r\n")
	going := c.Nodes["linux"].Heartbeat()
	going.Going = true
	c.Nodes["mac"].HandleHeartbeat(going, events.PathTCP)
	for _, command := range []string{"GET l1", "SET l1 x", "DEL l1", "INCR l1", "DHT NODE linux get '{\"key\":\"l1\"}'"} {
		if got := v.do(command); !strings.HasPrefix(got, "-OWNEROFFLINE linux ") ||
			!strings.Contains(got, "nothing was done") {
			t.Errorf("%s: got %q, want OWNEROFFLINE and that nothing was done", command, got)
		}
	}
	v.want("SET m1 v", "+OK\r\n")
	c.Advance(events.BeatEvery)
	c.Nodes["mac"].HandleHeartbeat(c.Nodes["linux"].Heartbeat(), events.PathTCP)
	v.want("GET l1", "$1\r\nv\r\n")
}

// Without a bus, the nodes exchange heartbeats over TCP.
func TestServer_HeartbeatsOverTCP(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	serve(t, c, redistest.Options{Meet: true})
	for range 3 { // the nodes' clock moves only by Advance
		c.Advance(2 * events.BeatEvery)
		needs.Until(t, "some nodes receive no heartbeats", func() bool {
			silent := 0
			for _, n := range c.Nodes {
				silent += len(n.Members().Silent(events.PathTCP, c.Now()))
			}
			return silent == 0
		})
	}
}

// Unreachable peers are retried a few at a time. Otherwise a hundred nodes that start on one busy machine would starve
// each other.
func TestServer_ThrottlesReconnects(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	hangsUp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer hangsUp.Close()
	// With 2 copies the test clock runs.
	crowd, peers := events.Cluster{Name: "crowd", Epoch: 1, Copies: 2}, map[string]string{}
	for i := range 31 {
		name := fmt.Sprint("n", i)
		crowd.Nodes = append(crowd.Nodes, events.Member{Name: name, Rule: "otherwise"})
		peers[name] = hangsUp.Addr().String()
	}
	n0, begun := nodetest.NewCluster(t, crowd).Nodes["n0"], time.Now()
	serveAt(t, "127.0.0.1:0", n0, redistest.Options{Meet: true, Peers: peers})
	for range 30 + 50 { // first all 30 peers at once, then throttled
		conn, err := hangsUp.Accept()
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
	}
	if took := time.Since(begun); took < 3*time.Second {
		t.Errorf("50 retries took %v, want at least 3s", took)
	}
}

// Connections to android are refused, but it still dials out.
func TestServer_PeerBehindFirewall(t *testing.T) {
	t.Parallel()
	s := clusterOf(t, 3)
	linux, android := s.cluster.Nodes["linux"], s.cluster.Nodes["android"]
	addr := s.addr("android")
	s.Stop("android")
	blocked := func() string {
		linux.HandleHeartbeat(android.Heartbeat(), events.PathNATS)
		s.byName["linux"].Beat("android")
		return strings.Join(linux.Info().Blocked, " ")
	}
	needs.Until(t, "android does not count as blocked", func() bool { return blocked() == "android" })
	needs.Until(t, "android does not leave its writes to other coordinators", func() bool {
		blocked()
		android.HandleHeartbeat(linux.Heartbeat(), events.PathNATS)
		return android.Members().IsRemote(android.Clock.Now())
	})

	serveAt(t, addr, android, redistest.Options{})
	needs.Until(t, "android still counts as blocked", func() bool { return blocked() == "" })
}
