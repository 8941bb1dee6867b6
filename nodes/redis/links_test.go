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

// Whoever is held for down is not asked, and so costs no time: nothing is done, and that
// is said.
func TestServer_AsksNobodyWhoIsDown(t *testing.T) {
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	v := connect(t, serve(t, c, redistest.Options{}).addr("mac"))
	v.want("SET l1 v", "+OK\r\n")
	going := c.Nodes["linux"].Heartbeat()
	going.Going = true
	v.ask("DHT BEAT '" + string(going.Message()) + "'")
	for _, command := range []string{"GET l1", "SET l1 x", "DEL l1", "INCR l1", "DHT NODE linux get '{\"key\":\"l1\"}'"} {
		if got := v.ask(command); !strings.HasPrefix(got, "-OWNEROFFLINE linux ") ||
			!strings.Contains(got, "nothing was done") {
			t.Errorf("%s is answered %q", command, got)
		}
	}
	v.want("SET m1 v", "+OK\r\n")
	c.Advance(events.BeatEvery)
	v.ask("DHT BEAT '" + string(c.Nodes["linux"].Heartbeat().Message()) + "'")
	v.want("GET l1", "$1\r\nv\r\n")
}

// Without a bus the nodes hear of each other over TCP, each second.
func TestServer_BeatsOverTCP(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	serve(t, c, redistest.Options{Meet: true})
	for range 3 { // by their own clocks, which stand still in between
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

// Peers that cannot be reached are tried some at a time: a hundred nodes that start on one busy machine would
// otherwise keep each other from answering.
func TestServer_TriesLostPeersInTurn(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	hangsUp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer hangsUp.Close()
	crowd, peers := events.Cluster{Name: "crowd", Epoch: 1, Copies: 2}, map[string]string{} // 2: its clock runs
	for i := range 31 {
		name := fmt.Sprint("n", i)
		crowd.Nodes = append(crowd.Nodes, events.Member{Name: name, Rule: "otherwise"})
		peers[name] = hangsUp.Addr().String()
	}
	n0, begun := nodetest.NewCluster(t, crowd).Nodes["n0"], time.Now()
	serveAt(t, "127.0.0.1:0", n0, redistest.Options{Meet: true, Peers: peers})
	for range 30 + 50 { // all others at once, then in turn
		conn, err := hangsUp.Accept()
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
	}
	if took := time.Since(begun); took < 3*time.Second {
		t.Errorf("they were tried 50 times more within %v", took)
	}
}
