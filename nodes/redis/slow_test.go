package redis_test

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis"
	"dht/nodes/redis/redistest"
)

// startSlowClients connects clients, of which half are idle and half send one byte per second, until the test ends.
func startSlowClients(t *testing.T, dial func() (net.Conn, error), clients int) {
	t.Helper()
	const command = "*2\r\n$3\r\nGET\r\n$2\r\nl1\r\n"
	conns := make([]net.Conn, clients)
	for i := range conns {
		conn, err := dial()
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
// clients and one without, so that other load on the machine affects both. The nodes disconnect no client, however slow
// the machine makes it. The strict twin is TestServer_SlowClientsAtDefaultTimeout.
func TestServer_SlowClientsDoNotDelayOthers(t *testing.T) {
	needs.Speed(t)
	crowded, _ := startPair(t)
	quiet, _ := startPair(t)
	beside, alone := connect(t, crowded), connect(t, quiet)
	startSlowClients(t, func() (net.Conn, error) { return net.Dial("tcp", crowded) }, 1000)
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

// With the product's timeout, clients that send a byte every second stay connected, and no other client waits for them.
func TestServer_SlowClientsAtDefaultTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := serveInMemory(t, redistest.Options{})
		startSlowClients(t, func() (net.Conn, error) {
			conn, err := l.dial()
			if err == nil {
				go io.Copy(io.Discard, conn) // a pipe has no buffer for the replies; synctest.Test waits for this
			}
			return conn, err
		}, 20)

		other := l.connect(t)
		other.want("SET l1 v", "+OK\r\n")
		for end := time.Now().Add(2 * redis.DefaultClientTimeout); time.Now().Before(end); time.Sleep(time.Second) {
			began := time.Now()
			other.want("GET l1", "$1\r\nv\r\n")
			if took := time.Since(began); took > 0 {
				t.Fatalf("a GET has waited for %v", took)
			}
		}
	})
}

// A long pipeline waits for no timeout or resend. In real time, a busy machine may delay each of its replies.
func TestServer_LongPipelineDoesNotStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := serveOverPipes(t, nodetest.NewCluster(t, nodetest.Three(1, 3)))["linux"].connect(t)
		const keys = 100
		commands := needs.Many(10_000)
		var pipeline strings.Builder
		for i := range commands {
			fmt.Fprintf(&pipeline, "INCR %c%d\r\n", "lmap"[i%4], i%keys)
		}

		began := time.Now()
		go io.WriteString(v.Conn, pipeline.String()) // if it fails, a reply is missing
		for i := range commands {
			if got, want := v.reply(), fmt.Sprintf(":%d\r\n", i/keys+1); got != want {
				t.Fatalf("reply %d is %q, want %q", i, got, want)
			}
		}
		if took := time.Since(began); took >= 250*time.Millisecond {
			t.Errorf("the pipeline has taken %v, which is as long as the wait for a resend", took)
		}
	})
}
