// Package nodetest has test helpers: a cluster of nodes with in-memory stores, and a conformance suite that requires
// the same answers from every path to a node. Only tests import it. See docs/design/testing.md.
package nodetest

import (
	"sync"
	"testing"
	"time"

	"dht/events"
	"dht/nodes"
	"dht/nodes/coordinator"
	"dht/nodes/placement"
	"dht/nodes/store/storetest"
)

// Cluster is nodes over stores in memory, on a clock that the test turns. Where keys
// have several copies it runs by itself, too: coordinators give up in time.
type Cluster struct {
	Map   *placement.Map
	Nodes map[string]*nodes.Node
	// Notify gets what every node notifies; may be nil, set before use.
	Notify func(events.Event)
	// Patience is how long a coordinator waits for owners: longer than usual, for a machine
	// that is busy, unless a test wants to hear that they do not answer.
	Patience time.Duration

	tb     testing.TB
	stores map[string]*storetest.Memory

	begun time.Time  // zero: the clock stands still
	mu    sync.Mutex // guards now
	now   time.Time
}

// Three is a map whose owners can be read off the key: linux keeps what begins
// with l, mac what begins with m, android the rest.
func Three(epoch uint64, copies events.Copies) events.Cluster {
	return events.Cluster{Name: "three", Epoch: epoch, Copies: copies, Nodes: []events.Member{
		{Name: "linux", Rule: `prefix "l"`}, {Name: "mac", Rule: `prefix "m"`}, {Name: "android", Rule: "otherwise"}}}
}

// Swapped is Three after a change of rules: what begins with l is now mac's, and
// the other way round, so that both hold keys of the other.
func Swapped(epoch uint64) events.Cluster {
	c := Three(epoch, 1)
	c.Nodes[0].Rule, c.Nodes[1].Rule = c.Nodes[1].Rule, c.Nodes[0].Rule
	return c
}

// NewCluster makes the nodes of c. Their stores end with the test.
func NewCluster(tb testing.TB, c events.Cluster) *Cluster {
	tb.Helper()
	cluster := &Cluster{tb: tb, stores: map[string]*storetest.Memory{}, now: time.Now(), Patience: 20 * time.Second}
	if c.Copies > 1 {
		cluster.begun = cluster.now
	}
	for _, member := range c.Nodes {
		s := storetest.NewMemory(cluster.Now)
		tb.Cleanup(func() { s.Close() })
		cluster.stores[member.Name] = s
	}
	cluster.Change(c)
	return cluster
}

// Change makes the nodes anew, by the map of c, over what their stores hold, and
// lets them hear of each other. Whatever path led to the old ones must be closed.
func (c *Cluster) Change(to events.Cluster) {
	c.tb.Helper()
	m, err := placement.New(to)
	if err != nil {
		c.tb.Fatal(err)
	}
	c.Map, c.Nodes = m, map[string]*nodes.Node{}
	for name, s := range c.stores {
		c.Nodes[name], err = nodes.New(nodes.Options{Map: m, Name: name, Store: s, Clock: events.NewClock(c.Now),
			Notify: c.notify})
		if err == nil && c.Nodes[name].Refilling() { // all are new
			err = c.Nodes[name].FinishRefill(events.Version{})
		}
		if err != nil {
			c.tb.Fatal(err)
		}
	}
	for _, n := range c.Nodes {
		for _, other := range c.Nodes {
			if err := n.HandlePeerInfo(other.Info(), events.PathNATS); err != nil {
				c.tb.Fatal(err)
			}
		}
	}
}

// Rounds let the node called name coordinate writes, for the path by which peer leads
// to the others.
func (c *Cluster) Rounds(name string, peer func(name string) coordinator.Peer) *coordinator.Proposer {
	return coordinator.NewProposer(coordinator.ProposerOptions{Node: c.Nodes[name], Peer: peer, Timeout: c.Patience})
}

func (c *Cluster) notify(e events.Event) {
	if c.Notify != nil {
		c.Notify(e)
	}
}

// Now is the time of all nodes.
func (c *Cluster) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.begun.IsZero() {
		return c.now
	}
	return c.now.Add(time.Since(c.begun))
}

// Advance turns the clock of all nodes on.
func (c *Cluster) Advance(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(d)
}
