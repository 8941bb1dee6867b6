package redis_test

import (
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
)

// startSlowClients connects clients, of which half are idle and half send one byte per second, until the test ends.
func startSlowClients(t *testing.T, addr string, clients int) {
	t.Helper()
	const command = "*2\r\n$3\r\nGET\r\n$2\r\nl1\r\n"
	conns := make([]net.Conn, clients)
	for i := range conns {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		conns[i] = conn
	}
	stop := make(chan struct{})
	var sending sync.WaitGroup
	sending.Go(func() {
		tick := time.NewTicker(time.Second / time.Duration(clients/2))
		defer tick.Stop()
		for n := 0; ; n++ {
			at := n / (clients / 2) % len(command)
			if _, err := conns[n%(clients/2)*2].Write([]byte{command[at]}); err != nil {
				t.Errorf("a slow client was disconnected: %v", err)
				return
			}
			select {
			case <-tick.C:
			case <-stop:
				return
			}
		}
	})
	t.Cleanup(func() {
		close(stop)
		sending.Wait()
		for _, conn := range conns {
			conn.Close()
		}
	})
}

// 1,000 slow clients do not increase the latency of another. Requests alternate between a node process with slow
// clients and one without, so that other load on the machine affects both.
func TestServer_SlowClientsDoNotDelayOthers(t *testing.T) {
	needs.Speed(t)
	crowded, _ := startPair(t)
	quiet, _ := startPair(t)
	beside, alone := connect(t, crowded), connect(t, quiet)
	startSlowClients(t, crowded, 1000)
	const rounds = 2000
	took := map[string][]time.Duration{}
	for range rounds {
		for _, command := range []string{"SET l1 v", "GET l1"} {
			for name, v := range map[string]*rawClient{"beside": beside, "alone": alone} {
				began := time.Now()
				if got := v.do(command); got[0] == '-' {
					t.Fatal(got)
				}
				took[command+name] = append(took[command+name], time.Since(began))
			}
		}
	}
	percentile := func(name string, fraction float64) time.Duration {
		slices.Sort(took[name])
		return took[name][int(rounds*fraction)].Round(time.Microsecond)
	}
	for _, command := range []string{"SET l1 v", "GET l1"} {
		with, without := percentile(command+"beside", .99), percentile(command+"alone", .99)
		t.Logf("%s: p50 %v and p99 %v with slow clients, %v and %v without",
			command, percentile(command+"beside", .5), with, percentile(command+"alone", .5), without)

		// A pause of the machine hits a request to either node, so those of the other node are subtracted.
		over := func(name string) int {
			within, _ := slices.BinarySearch(took[command+name], 2*without+2*time.Millisecond)
			return rounds - within
		}
		if over("beside")-over("alone") >= rounds/100 {
			t.Errorf("%s: p99 is %v with 1,000 slow clients and %v without, want at most about twice",
				command, with, without)
		}
	}
}
