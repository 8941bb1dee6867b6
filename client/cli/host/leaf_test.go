package host_test

import (
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// TestNode_Leaf checks that an idle leaf uses its link only every ten seconds, and still counts as up. When its link to
// the hub dies silently, it reconnects.
func TestNode_Leaf(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	link := newRadio(t)
	config := hosttest.Config(events.Cluster{Name: "home", Epoch: 1, Copies: 1, Nodes: []events.Member{
		{Name: "linux", Rule: "otherwise"}, {Name: "mac", Rule: "otherwise"}, {Name: "phone", Rule: "otherwise"}}},
		"", t.TempDir())
	config.Nodes[0].Route, config.Nodes[0].Hub = needs.Addr(t), link.hub
	nodes := map[string]*host.Node{}
	for i, self := range config.Nodes {
		c := *config
		c.Nodes = slices.Clone(config.Nodes)
		if self.Name == "phone" {
			self.Leaf, self.Bus, c.Nodes[0].Hub = true, "", link.listener.Addr().String()
			c.Nodes[i] = self
		}
		nodes[self.Name] = start(t, &c, self)
	}
	const warmUp, idle = 15 * time.Second, 20 * time.Second // after the warm-up, the others probe rarely too
	<-time.After(warmUp)
	link.busy()
	<-time.After(idle)
	if busy := link.busy(); busy == 0 || busy > 9 { // each exchange may spread over three seconds
		t.Errorf("in %v the link was used during %d seconds, want 1 to 9", idle, busy)
	}
	for name, n := range nodes {
		if down := n.Info().Down; len(down) > 0 {
			t.Errorf("%s has marked %v as down", name, down)
		}
	}
	c, err := client.Connect(client.Options{Servers: []string{nodes["linux"].NATSAddr()}, Timeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	link.cut()
	if answers(t, c, "phone") {
		t.Error("the leaf answers although its link is cut")
	}
	needs.Until(t, "a leaf whose link is cut does not reconnect", func() bool { return answers(t, c, "phone") })
}

// answers reports whether the named node answers a status request.
func answers(t *testing.T, c *client.Client, name string) bool {
	t.Helper()
	status, err := c.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(status, func(s client.NodeStatus) bool { return s.Name == name && s.Up })
}

func start(t *testing.T, c *configs.Config, self configs.Node) *host.Node {
	t.Helper()
	n, err := host.Open(t.Context(), host.Options{Config: c, Node: self})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { hosttest.Close(t, n) })
	return n
}

// radio is a proxy to a hub that records in which seconds it carries traffic.
type radio struct {
	listener net.Listener
	hub      string

	mu      sync.Mutex // guards the fields below
	conns   []net.Conn
	lost    int // how many of conns, from the first, are cut
	seconds map[int64]bool
}

func newRadio(t *testing.T) *radio {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &radio{listener: listener, hub: needs.Addr(t), seconds: map[int64]bool{}}
	var wait sync.WaitGroup
	wait.Go(func() {
		for {
			leaf, err := listener.Accept()
			if err != nil {
				return
			}
			hub, err := net.Dial("tcp", r.hub)
			if err != nil { // it has not started yet
				leaf.Close()
				continue
			}
			n := r.add(leaf, hub)
			wait.Go(func() { r.carry(n, leaf, hub) })
			wait.Go(func() { r.carry(n, hub, leaf) })
		}
	})
	t.Cleanup(func() {
		listener.Close()
		r.mu.Lock()
		for _, conn := range r.conns {
			conn.Close()
		}
		r.mu.Unlock()
		wait.Wait()
	})
	return r
}

func (r *radio) add(both ...net.Conn) (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conns = append(r.conns, both...)
	return len(r.conns)
}

func (r *radio) carry(n int, from, to net.Conn) {
	defer to.Close()
	for b := make([]byte, 64<<10); ; {
		size, err := from.Read(b)
		if err != nil {
			return
		}
		r.mu.Lock()
		lost := n <= r.lost
		r.seconds[time.Now().Unix()] = true
		r.mu.Unlock()
		if lost {
			_, _ = io.Copy(io.Discard, from)
			return
		}
		if _, err := to.Write(b[:size]); err != nil {
			return
		}
	}
}

// busy returns the number of seconds with traffic since its last call.
func (r *radio) busy() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := len(r.seconds)
	clear(r.seconds)
	return n
}

// cut makes all existing connections drop their traffic silently.
func (r *radio) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lost = len(r.conns)
}
