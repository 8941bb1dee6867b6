package redis_test

import (
	"bytes"
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/paxos"
	"dht/nodes/redis/redistest"
	"dht/nodes/tcp"
)

// twin is a cluster of three nodes for a test whose results depend on the nodes' speed; see [withStrictTwin].
type twin struct {
	*testing.T
	cluster *nodetest.Cluster
	connect func(node string) *rawClient
	strict  bool
}

// withStrictTwin runs test twice. Real time tests safety: a busy machine may leave the outcome of a write unknown, but
// the data must fit the replies. Virtual time tests progress: with the product's timeouts, every write must be stored.
func withStrictTwin(t *testing.T, copies events.Copies, test func(twin)) {
	t.Run("real time", func(t *testing.T) {
		s := clusterOf(t, copies)
		dial := func(node string) *rawClient { return connect(t, s.addr(node)) }
		test(twin{T: t, cluster: s.cluster, connect: dial})
	})
	t.Run("virtual time", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.NewCluster(t, nodetest.Three(1, copies))
			listeners := serveOverPipes(t, c)
			dial := func(node string) *rawClient { return listeners[node].connect(t) }
			test(twin{T: t, cluster: c, connect: dial, strict: true})
		})
	})
}

// serveOverPipes serves the nodes of c with the product's timeouts and no sockets. A node's name is its address.
func serveOverPipes(t *testing.T, c *nodetest.Cluster, adjust ...func(*redistest.Options)) map[string]*inMemory {
	listeners := map[string]*inMemory{}
	o := redistest.Options{Peers: map[string]string{}, Timeout: paxos.WriteTimeout, Meet: true}
	for name := range c.Nodes {
		listeners[name] = newInMemory()
		o.Peers[name] = name
	}
	o.Connect = connectOver(listeners)

	for name, l := range listeners {
		o := o
		for _, f := range adjust {
			f(&o)
		}
		l.server = serveOn(t, l, c.Nodes[name], o)
	}
	return listeners
}

// connectOver lets a node reach the listeners, by address. Its connections have buffers, as sockets have. A node relies
// on them: it writes a small request from the goroutine that reads the replies, which would deadlock on a plain pipe.
func connectOver(listeners map[string]*inMemory) tcp.ConnectFunc {
	return func(_ context.Context, addr string, _ time.Duration) (net.Conn, time.Duration, error) {
		server, err := listeners[addr].dial()
		if err != nil {
			return nil, 0, err
		}

		here, there := net.Pipe()
		go copyBuffered(server, there)
		go copyBuffered(there, server)
		return here, 0, nil
	}
}

// copyBuffered copies from one connection to the other until either is closed. It then closes the other.
// synctest.Test waits for it.
func copyBuffered(to, from net.Conn) {
	chunks := make(chan []byte, 1<<12)
	var reader sync.WaitGroup
	reader.Go(func() {
		defer close(chunks)
		buffer := make([]byte, 32<<10)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			chunks <- bytes.Clone(buffer[:n])
		}
	})

	for chunk := range chunks {
		if _, err := to.Write(chunk); err != nil {
			from.Close() // which ends the reader
		}
	}
	reader.Wait()
	to.Close()
}

// concurrently calls do for the given number of clients at once, spread over all nodes.
func (c twin) concurrently(clients int, do func(v *rawClient, i int)) {
	c.Helper()
	concurrentlyThrough(c.connect, clients, do)
}

// count adds the reply to a write to o, and reports whether the write was stored. Any error fails the test, except for
// an unknown outcome in real time.
func (c twin) count(o *redistest.Outcomes, reply string) (stored bool) {
	c.Helper()
	stored = o.Count(reply)
	excused := !c.strict && redistest.IsUnknown(reply)
	if !stored && !excused {
		c.Errorf("a write has failed: %q", reply)
	}
	return stored
}

// wantApplied fails the test unless o allows that n writes were applied, and some were.
func (c twin) wantApplied(o *redistest.Outcomes, n int) {
	c.Helper()
	if o.Stored() == 0 || !o.Allows(n) {
		c.Errorf("%d writes were applied, but the replies show %v", n, o)
	}
}
