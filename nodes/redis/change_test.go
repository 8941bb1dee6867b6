package redis_test

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/nodes"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/placement"
	"dht/nodes/redis/redistest"
	"dht/nodes/store/storetest"
)

// growing is a cluster whose map changes while clients use it.
type growing struct {
	*testing.T
	nodes     map[string]*nodes.Node
	listeners map[string]net.Listener
	addrs     map[string]string

	clients sync.WaitGroup
	stop    chan struct{}
	rounds  []chan struct{} // of each client, for who waits for them
	counted atomic.Int64    // increments of the key that all share
}

func lawOf(t *testing.T, c events.Cluster) *placement.Map {
	t.Helper()
	m, err := placement.New(c)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// join starts a node that holds the map of c, and knows where the others are.
func (g *growing) join(name string, c events.Cluster) {
	g.Helper()
	s := storetest.NewMemory(time.Now)
	g.Cleanup(func() { s.Close() })
	n, err := nodes.New(nodes.Options{Map: lawOf(g.T, c), Name: name, Store: s, Clock: events.NewClock(time.Now),
		Addresses: events.Addresses{TCP: g.addrs[name]}})
	if err != nil {
		g.Fatal(err)
	}
	g.nodes[name] = n
	peers := map[string]string{}
	for _, member := range c.Nodes {
		peers[member.Name] = g.addrs[member.Name]
	}
	serveOn(g.T, g.listeners[name], n, redistest.Options{Peers: peers, Meet: true, Timeout: 20 * time.Second})
}

// meet waits until a new node has reached all others: they know then where it is.
func (g *growing) meet(name string) {
	g.Helper()
	needs.Until(g.T, name+" does not reach all others", func() bool {
		return len(g.nodes[name].Members().Silent(events.PathTCP, time.Time{})) == 0
	})
}

// change makes one node follow the map of c, and waits until all do and every client has
// gone on for a while.
func (g *growing) change(name string, c events.Cluster) {
	g.Helper()
	m := lawOf(g.T, c)
	if err := g.nodes[name].AdoptMap(m, []*placement.Map{}); err != nil {
		g.Fatal(err)
	}
	for name, n := range g.nodes {
		for n.Map().Epoch() < m.Epoch() {
			select {
			case <-n.MapChanged():
			case <-time.After(20 * time.Second):
				g.Fatalf("%s does not follow map %s", name, m.ID())
			}
		}
	}
	g.goOn()
}

// goOn waits until every client has done a few more rounds.
func (g *growing) goOn() {
	g.Helper()
	for i, rounds := range g.rounds {
		for range 8 { // twice each key
			select {
			case <-rounds:
			case <-time.After(time.Minute):
				g.Fatalf("client %d hangs", i)
			}
		}
	}
}

// client reads and writes keys of its own and one that all share, in pipelines.
func (g *growing) client(through string, id int) {
	v, rounds := connect(g.T, g.addrs[through]), make(chan struct{})
	g.rounds = append(g.rounds, rounds)
	g.clients.Go(func() {
		pace := time.Tick(10 * time.Millisecond) // the nodes wait for beats, so more only keeps the machine busy
		for n := 0; ; n++ {
			select {
			case <-g.stop:
				return
			case <-pace:
			}
			_ = v.SetDeadline(time.Now().Add(time.Minute))
			key := fmt.Sprintf("%c-%d", "lmap"[n%4], id) // its owner differs by one rule or another
			v.send(fmt.Sprintf("INCR %[1]s\r\nGET %[1]s\r\nINCR %[1]s\r\nSET %[1]s-set %[2]d\r\n"+
				"APPEND %[1]s-set x\r\nGET %[1]s-set\r\nINCR shared\r\nINCR l-shared\r\n", key, n))
			sum, set := n/4*2+1, fmt.Sprintf("%dx", n)
			for _, want := range []string{fmt.Sprintf(":%d\r\n", sum), bulkOf(fmt.Sprint(sum)), fmt.Sprintf(":%d\r\n", sum+1),
				"+OK\r\n", fmt.Sprintf(":%d\r\n", len(set)), bulkOf(set)} {
				if got := v.reply(); got != want {
					g.Errorf("client %d of %s, round %d: answered %q, want %q", id, through, n, got, want)
					return
				}
			}
			for range 2 {
				if got := v.reply(); got[0] != ':' {
					g.Errorf("client %d of %s, round %d: answered %q", id, through, n, got)
					return
				}
			}
			g.counted.Add(1)
			select {
			case rounds <- struct{}{}:
			default:
			}
		}
	})
}

func bulkOf(text string) string { return string(bulk([]byte(text))) }

// TestServer_FollowsWhileItServes changes the rules, adds a node, and raises the number of
// copies. Clients notice nothing: each write is done once, in its order.
func TestServer_FollowsWhileItServes(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	g := &growing{T: t, nodes: map[string]*nodes.Node{}, listeners: map[string]net.Listener{},
		addrs: map[string]string{}, stop: make(chan struct{})}
	for _, name := range []string{"linux", "mac", "android", "pi"} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		g.listeners[name], g.addrs[name] = l, l.Addr().String()
	}
	first := nodetest.Three(1, 1)
	for _, member := range first.Nodes {
		g.join(member.Name, first)
	}
	for i := range 6 {
		g.client([]string{"linux", "mac", "android"}[i%3], i)
	}
	g.goOn()
	g.change("linux", nodetest.Swapped(2))
	four := nodetest.Swapped(3)
	four.Nodes = append([]events.Member{{Name: "pi", Rule: `prefix "p"`}}, four.Nodes...)
	g.join("pi", four)
	g.meet("pi")
	g.change("android", four)
	g.client("pi", 6)
	g.goOn()
	four.Epoch, four.Copies = 4, 3
	g.change("pi", four)
	close(g.stop)
	g.clients.Wait()
	for name, addr := range g.addrs {
		for _, key := range []string{"shared", "l-shared"} {
			sum := fmt.Sprint(g.counted.Load())
			if got := connect(t, addr).ask("GET " + key); got != bulkOf(sum) {
				t.Errorf("%s gives %q for %s, which was counted up %s times", name, got, key, sum)
			}
		}
	}
}
