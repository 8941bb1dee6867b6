package host_test

import (
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"dht/broker"
	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/events"
	"dht/nodes/access"
	"dht/nodes/nodetest/needs"
)

// TestReady_MeetsTheOthers: a node is ready when it has met the others that are up, and a write
// is not in vain. Who is down is not waited for.
func TestReady_MeetsTheOthers(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	for _, copies := range []events.Copies{1, 3} {
		t.Run("copies = "+copies.String(), func(t *testing.T) { meetsTheOthers(t, copies) })
	}
}

func meetsTheOthers(t *testing.T, copies events.Copies) {
	b, err := broker.Open(t.Context(), broker.Options{Name: "bus", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	config := hosttest.Config(events.Cluster{Name: "three", Epoch: 1, Copies: copies, Nodes: []events.Member{
		{Name: "linux", Rule: "md5 % 2 == 0"}, {Name: "mac", Rule: "sha1 % 3 == 0"},
		{Name: "android", Rule: "otherwise"}}}, b.URL(), t.TempDir())
	nodes, err := hosttest.Start(t.Context(), config) // a new folder wants all others anyway
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		hosttest.Close(t, n)
	}
	begun, later := time.Now(), atomic.Int64{}
	start := func(i int) *host.Node {
		n, err := host.Open(t.Context(), host.Options{Config: config, Node: config.Nodes[i],
			Now: func() time.Time { return begun.Add(time.Duration(later.Load())) }})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { hosttest.Close(t, n) })
		return n
	}
	linux := start(0)
	if err := linux.Ready(); !errors.Is(err, events.ErrUnreachable) {
		t.Fatalf("alone it says %v, want %v", err, events.ErrUnreachable)
	}
	mac := start(1)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for linux.Ready() != nil || mac.Ready() != nil { // android does not come
		<-tick.C
		later.Add(int64(20 * time.Millisecond))
	}
	if waited := time.Duration(later.Load()); waited > 9*time.Second {
		t.Errorf("they are ready after %v: who is down was waited for", waited)
	}
	c, err := client.Connect(client.Options{Servers: []string{b.URL()}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Put(t.Context(), []byte("hello"), []byte("greeting")); err != nil { // linux owns it
		t.Errorf("the first write: %v", err)
	}
}

// A node that waits for the users of a hanging peer accepts no logins yet, and so is not ready.
func TestReady_NotWhileLoginsAreHeld(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	ms := newMachines(t)
	ms.stop("a", "b", "c", "phone")
	hanging, err := net.Listen("tcp", ms.all["c"].self.TCP)
	if err != nil {
		t.Fatal(err)
	}
	defer hanging.Close()
	a := ms.all["a"]
	needs.Eventually(t, func() error { // on a busy machine the wait may be over before the check
		ms.stop("a")
		ms.start("a")
		if conn, err := hanging.Accept(); err == nil {
			defer conn.Close()
		}
		a.offset.Add(int64(2 * time.Minute)) // it has given up on meeting the others
		if err := a.Ready(); !errors.Is(err, access.ErrHeld) {
			return fmt.Errorf("Ready() = %v, want %v", err, access.ErrHeld)
		}
		return nil
	})
	needs.Eventually(t, a.Ready)
}
