// Package hosttest runs complete nodes in a test, each with its own data directory.
package hosttest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client/cli/host"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// Config returns a cluster file for the nodes of clusterMap on the NATS server at url. If url is empty, each node runs
// its own server on a free port.
func Config(clusterMap events.Cluster, url, dir string) *configs.Config {
	c := &configs.Config{File: "the test", Name: clusterMap.Name, Epoch: clusterMap.Epoch, Copies: clusterMap.Copies}
	if url != "" {
		c.NATS = []string{url}
	}
	for _, n := range clusterMap.Nodes {
		c.Nodes = append(c.Nodes, configs.Node{Name: n.Name, Rule: n.Rule, Bus: "127.0.0.1:0",
			Data: filepath.Join(dir, n.Name)})
	}
	return c
}

// Fixture is a set of nodes that are stopped when the test ends. If the test fails, it prints their logs.
type Fixture struct {
	Nodes map[string]*host.Node // the running nodes, by name

	tb  testing.TB
	log *slog.Logger
}

// New returns a fixture without nodes. Create the nodes' temporary directories before calling New. Cleanups run in
// reverse order, so the nodes then stop before their directories are removed.
func New(tb testing.TB) *Fixture {
	f := &Fixture{Nodes: map[string]*host.Node{}, tb: tb, log: needs.Logger(tb)}
	tb.Cleanup(func() {
		for _, n := range f.Nodes {
			Close(tb, n)
		}
	})
	return f
}

// Open opens a node that writes to the fixture's log. The caller closes it or adds it to Nodes.
func (f *Fixture) Open(ctx context.Context, o host.Options) (*host.Node, error) {
	o.Logger = f.log.With("self", o.Node.Name)
	return host.Open(ctx, o)
}

// Refusal opens a node that conflicts with the running ones, and returns why it does not run. On a busy machine they
// may answer only after its check for conflicts has timed out. It then fails just after its start. In virtual time,
// TestOpen_RefusesConflicts requires the refusal before the start.
func (f *Fixture) Refusal(o host.Options) error {
	f.tb.Helper()
	n, err := f.Open(f.tb.Context(), o)
	if err != nil {
		return err
	}
	defer Close(f.tb, n)

	select {
	case err := <-n.Failed():
		return err
	case <-time.After(needs.Patience):
		return nil
	}
}

// Start opens nodes concurrently and adds them to Nodes.
func (f *Fixture) Start(opts ...host.Options) {
	f.tb.Helper()
	if err := openAll(f.tb.Context(), f.Nodes, opts, f.Open); err != nil {
		f.tb.Fatal(err)
	}
}

// AwaitFilled waits until every node has reached its peers and received its keys; see [host.Node.Filled].
func (f *Fixture) AwaitFilled() {
	f.tb.Helper()
	if err := awaitFilled(f.tb.Context(), f.Nodes); err != nil {
		f.tb.Fatal(err)
	}
}

// Stop closes a node and removes it from Nodes. It returns when the other nodes have seen their TCP connections to it
// close. Until then they may send it a write, whose outcome is unknown even if they already count the node as down.
func (f *Fixture) Stop(name string) {
	f.tb.Helper()
	Close(f.tb, f.Nodes[name])
	delete(f.Nodes, name)

	open := events.Link{To: name, Path: events.PathTCP, State: events.LinkUp}
	for peer, n := range f.Nodes {
		needs.Until(f.tb, peer+" stays connected to "+name, func() bool { return !slices.Contains(n.Info().Links, open) })
	}
}

// AwaitDown waits until every running node counts the named node as down.
func (f *Fixture) AwaitDown(name string) {
	f.tb.Helper()
	for peer, n := range f.Nodes {
		needs.Until(f.tb, peer+" counts "+name+" as up", func() bool { return slices.Contains(n.Info().Down, name) })
	}
}

// Cluster starts all nodes of clusterMap in a new [Fixture]. They connect to the NATS server at url with the given
// options.
func Cluster(tb testing.TB, clusterMap events.Cluster, url string, opts ...nats.Option) map[string]*host.Node {
	tb.Helper()
	config := Config(clusterMap, url, tb.TempDir())
	f := New(tb)
	f.Start(options(config, opts)...)
	f.AwaitFilled()
	return f.Nodes
}

// Start starts all nodes of config outside a test, as in TestMain. The caller closes them, also after an error.
func Start(ctx context.Context, config *configs.Config, opts ...nats.Option) (map[string]*host.Node, error) {
	nodes := map[string]*host.Node{}
	if err := openAll(ctx, nodes, options(config, opts), host.Open); err != nil {
		return nodes, err
	}
	return nodes, awaitFilled(ctx, nodes)
}

func options(config *configs.Config, opts []nats.Option) (all []host.Options) {
	for _, self := range config.Nodes {
		all = append(all, host.Options{Config: config, Node: self, NATS: opts, Build: "test"})
	}
	return all
}

// openAll opens nodes concurrently, because each first looks for the others.
func openAll(ctx context.Context, nodes map[string]*host.Node, opts []host.Options,
	open func(context.Context, host.Options) (*host.Node, error)) (failed error) {
	var wait sync.WaitGroup
	var mu sync.Mutex // guards nodes and failed
	for _, o := range opts {
		wait.Go(func() {
			n, err := open(ctx, o)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed = errors.Join(failed, fmt.Errorf("start %s: %w", o.Node.Name, err))
				return
			}
			nodes[o.Node.Name] = n
		})
	}

	wait.Wait()
	return failed
}

func awaitFilled(ctx context.Context, nodes map[string]*host.Node) (err error) {
	for _, n := range nodes {
		err = errors.Join(err, n.Filled(ctx))
	}
	return err
}

// Close stops a node, and fails the test on an error.
func Close(tb testing.TB, n *host.Node) {
	tb.Helper()
	if err := n.Close(); err != nil {
		tb.Errorf("stop a node: %v", err)
	}
}
