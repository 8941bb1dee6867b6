// Package dhttest runs a dht cluster inside a test.
//
// The nodes are complete: they keep their data in temporary directories, and serve NATS, the Redis protocol and HTTP
// on loopback ports. Parallel tests, also in other processes, do not collide. See docs/guides/embed.md.
package dhttest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"dht/client"
	"dht/client/embedded"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// Cluster is a running cluster. It is stopped and its data is removed when the test ends.
// If the test has failed, the end of the nodes' log is printed.
//
// The methods of Cluster and [Node] fail the test on an error, so call them from the test's goroutine.
type Cluster struct {
	Nodes []*Node // named n1, n2 and so on

	tb     testing.TB
	config *configs.Config
	log    *slog.Logger
}

// Node is one node of a [Cluster]. Its addresses stay the same when it is restarted.
type Node struct {
	Name  string
	NATS  string // URL of its NATS server: nats://127.0.0.1:PORT
	Redis string // address for Redis clients and [client.ConnectTCP]: 127.0.0.1:PORT
	HTTP  string // URL of its HTTP API and web UI: http://127.0.0.1:PORT

	cluster *Cluster
	running *embedded.Node // nil while it is stopped
}

// Option changes the configuration of a cluster before it starts. Write your own to set rules or hash tags, but leave
// the names and addresses of the nodes as they are.
type Option func(*configs.Config)

// Copies sets how many nodes store each key. The default is 1.
func Copies(n int) Option { return func(c *configs.Config) { c.Copies = events.Copies(n) } }

// startTimeout is long because a busy machine should make a test slow, not fail it.
const startTimeout = time.Minute

// NewCluster starts size nodes, which share the keys evenly, and returns when all are ready.
func NewCluster(tb testing.TB, size int, opts ...Option) *Cluster {
	tb.Helper()
	c := &Cluster{tb: tb, config: &configs.Config{Name: "test"}, log: needs.Logger(tb)}
	dir := tb.TempDir()

	for i := range size {
		name := fmt.Sprint("n", i+1)
		n := configs.Node{Name: name, Rule: "otherwise", Data: filepath.Join(dir, name),
			Bus: needs.Addr(tb), Route: needs.Addr(tb), TCP: needs.Addr(tb), HTTP: needs.Addr(tb)}
		c.config.Nodes = append(c.config.Nodes, n)
		c.Nodes = append(c.Nodes, &Node{Name: name, NATS: "nats://" + n.Bus, Redis: n.TCP, HTTP: "http://" + n.HTTP,
			cluster: c})
	}

	if size < 1 {
		tb.Fatalf("dhttest: a cluster needs at least one node, not %d", size)
	}
	for _, opt := range opts {
		opt(c.config)
	}

	tb.Cleanup(func() {
		if err := c.each((*Node).stop); err != nil {
			tb.Errorf("dhttest: %v", err)
		}
	})
	c.check(c.startAll())
	return c
}

// startAll starts the nodes concurrently, because they wait for each other. But each begins only once the previous one
// listens. Two NATS servers that dial each other at the same time drop both routes, and retry only after a second.
func (c *Cluster) startAll() error {
	errs := make([]error, len(c.Nodes))
	var wg sync.WaitGroup
	for i, n := range c.Nodes {
		returned := make(chan struct{})
		wg.Go(func() {
			defer close(returned)
			errs[i] = n.start()
		})
		awaitListener(n.Redis, returned)
	}
	wg.Wait()
	return errors.Join(errs...)
}

// awaitListener returns when addr accepts connections or done is closed, and after a second at the latest.
func awaitListener(addr string, done <-chan struct{}) {
	for deadline := time.Now().Add(time.Second); time.Now().Before(deadline); {
		select {
		case <-done:
			return
		case <-time.After(10 * time.Millisecond):
		}
		if conn, err := net.Dial("tcp", addr); err == nil {
			_ = conn.Close()
			return
		}
	}
}

// each calls f for all nodes concurrently.
func (c *Cluster) each(f func(*Node) error) error {
	errs := make([]error, len(c.Nodes))
	var wg sync.WaitGroup
	for i, n := range c.Nodes {
		wg.Go(func() { errs[i] = f(n) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (c *Cluster) check(err error) {
	c.tb.Helper()
	if err != nil {
		c.tb.Fatalf("dhttest: %v", err)
	}
}

// Client returns a new client, which is closed when the test ends. It moves to another node when its own is stopped.
// For other options, use [client.Client.Share], or [client.Connect] with the nodes' URLs.
func (c *Cluster) Client() *client.Client {
	c.tb.Helper()
	connected, err := client.Connect(client.Options{Servers: c.config.Servers(), Prefix: c.config.Prefix})
	c.check(err)
	c.tb.Cleanup(func() { _ = connected.Close() })
	return connected
}

// Stop shuts the node down cleanly and keeps its data. It does nothing if the node is stopped.
func (n *Node) Stop() {
	n.cluster.tb.Helper()
	n.cluster.check(n.stop())
}

// Start starts a stopped node with its data, and returns when it is ready. It does nothing if the node is running.
func (n *Node) Start() {
	n.cluster.tb.Helper()
	n.cluster.check(n.start())
}

func (n *Node) start() (err error) {
	if n.running != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	n.running, err = embedded.Start(ctx, embedded.Options{Config: n.cluster.config, Node: n.Name,
		Insecure: true, // the cluster holds nobody's data, and a test may run its clients as any user
		Logger:   n.cluster.log.With("self", n.Name)})
	return err
}

func (n *Node) stop() error {
	running := n.running
	if running == nil {
		return nil
	}
	n.running = nil
	select {
	case err := <-running.Failed():
		return errors.Join(fmt.Errorf("node %s had failed: %w", n.Name, err), running.Close())
	default:
		return running.Close()
	}
}
