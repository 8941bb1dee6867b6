package client_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"go.uber.org/goleak"

	"dht/broker"
	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/placement"
)

func TestMain(m *testing.M) {
	needs.Isolate()
	needs.Overlap()
	goleak.VerifyTestMain(withExampleCluster{m})
}

// withExampleCluster runs the tests while a cluster for the examples is available at NATS_URL.
type withExampleCluster struct{ *testing.M }

func (m withExampleCluster) Run() int {
	dir, err := os.MkdirTemp("", "dht-examples-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	b, err := broker.Open(context.Background(), broker.Options{Name: "examples", Listen: "127.0.0.1:0"})
	if err != nil {
		panic(err)
	}
	defer b.Close()
	nodes, err := hosttest.Start(context.Background(), hosttest.Config(example(1, 1), b.URL(), dir))
	if err != nil {
		panic(err)
	}
	for _, n := range nodes {
		defer n.Close()
	}
	if err := os.Setenv("NATS_URL", b.URL()); err != nil {
		panic(err)
	}
	return m.M.Run()
}

// cluster is a set of complete nodes. Each has its own data directory and, unless outside is set, its own NATS server.
type cluster struct {
	hosts      *hosttest.Fixture
	t          testing.TB
	dir        string
	clusterMap events.Cluster
	skew       map[string]time.Duration // each node's clock offset
	later      atomic.Int64             // nanoseconds added to every node's clock
	up         map[string]*host.Node    // hosts.Nodes
	routes     map[string]string        // route addresses of the running nodes

	tcp     map[string]string // TCP addresses of the nodes, if any
	outside string            // URL of the NATS server of all nodes; empty: each has its own

	mu      sync.Mutex // guards clients: parallel tests may share a cluster
	clients []*client.Client
}

func example(epoch uint64, copies events.Copies) events.Cluster {
	return events.Cluster{Name: "three", Epoch: epoch, Copies: copies, Nodes: []events.Member{
		{Name: "linux", Rule: "md5 % 2 == 0"}, {Name: "mac", Rule: "sha1 % 3 == 0"}, {Name: "android", Rule: "otherwise"}}}
}

// newCluster starts every node of clusterMap.
func newCluster(t testing.TB, clusterMap events.Cluster) *cluster {
	t.Helper()
	return newClusterOn(t, clusterMap, "")
}

func newClusterOn(t testing.TB, clusterMap events.Cluster, outside string) *cluster {
	t.Helper()
	c := &cluster{outside: outside, t: t, dir: t.TempDir(), clusterMap: clusterMap, skew: map[string]time.Duration{},
		routes: map[string]string{}}
	c.begin()
	return c
}

// newClusterWithTCP is like newCluster, but the nodes also connect to each other over TCP.
func newClusterWithTCP(t testing.TB, clusterMap events.Cluster) *cluster {
	t.Helper()
	c := &cluster{t: t, dir: t.TempDir(), clusterMap: clusterMap, skew: map[string]time.Duration{},
		routes: map[string]string{}, tcp: map[string]string{}}
	for _, n := range clusterMap.Nodes {
		c.tcp[n.Name] = needs.Addr(t)
	}
	c.begin()
	return c
}

// begin starts all nodes and waits until they serve requests.
func (c *cluster) begin() {
	c.t.Helper()
	c.hosts = hosttest.New(c.t)
	c.up = c.hosts.Nodes
	c.startAll()
	c.hosts.AwaitFilled()
}

func (c *cluster) start(name string) {
	c.t.Helper()
	if err := c.tryStart(name, name); err != nil {
		c.t.Fatalf("start %s: %v", name, err)
	}
}

// startAll starts the nodes concurrently, because each spends 250 ms checking for a duplicate of its name.
func (c *cluster) startAll() {
	c.t.Helper()
	if c.outside == "" {
		for _, n := range c.clusterMap.Nodes {
			c.routes[n.Name] = needs.Addr(c.t)
		}
	}
	var opts []host.Options
	for _, n := range c.clusterMap.Nodes {
		opts = append(opts, c.options(n.Name, n.Name))
	}
	c.hosts.Start(opts...)
	for _, n := range c.up {
		c.awaitRoutes(n)
	}
}

// tryStart starts the node called name. The alias names its data directory and its entry in c.up.
func (c *cluster) tryStart(name, alias string) error {
	node, err := c.hosts.Open(c.t.Context(), c.options(name, alias))
	if err != nil {
		return err
	}
	c.up[alias] = node
	if c.outside == "" {
		c.routes[name] = node.RouteAddr().String()
		c.awaitRoutes(node)
	}
	return nil
}

// refusal is like tryStart for a node that conflicts with the others, and returns why it does not run.
func (c *cluster) refusal(name, alias string) error {
	c.t.Helper()
	return c.hosts.Refusal(c.options(name, alias))
}

func (c *cluster) options(name, alias string) host.Options {
	config := c.config(alias)
	self, err := config.Node(name)
	if err != nil {
		c.t.Fatal(err)
	}
	skew := c.skew[name]
	now := func() time.Time { return c.now().Add(skew) }
	return host.Options{Config: config, Node: self, Now: now}
}

// config returns the cluster file for a node that starts now. The alias names its data directory.
func (c *cluster) config(alias string) *configs.Config {
	config := hosttest.Config(c.clusterMap, c.outside, c.dir)
	for i := range config.Nodes {
		n := &config.Nodes[i]
		n.Route, n.TCP, n.Data = c.routes[n.Name], c.tcp[n.Name], filepath.Join(c.dir, alias)
	}
	return config
}

func (c *cluster) now() time.Time { return time.Now().Add(time.Duration(c.later.Load())) }

// awaitRoutes waits until the server of node n is connected to all the others.
func (c *cluster) awaitRoutes(n *host.Node) {
	c.t.Helper()
	c.until(func() bool {
		return !slices.ContainsFunc(n.Info().Links, func(l events.Link) bool {
			return l.Path == events.PathRoute && l.State != events.LinkUp
		})
	}, "the servers did not join")
}

// until polls a condition that no channel reports.
func (c *cluster) until(condition func() bool, failure string) {
	c.t.Helper()
	needs.Until(c.t, failure, condition)
}

// never is a timeout that no test outlasts. A request that returns has not waited for it, or for a fraction of it.
const never = time.Hour

// watchdog returns a context without a deadline. If the test hangs, it fails the test and cancels the context.
func watchdog(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	timer := time.AfterFunc(needs.Patience, func() {
		t.Error("a request is waiting for its timeout")
		cancel()
	})
	t.Cleanup(func() { timer.Stop(); cancel() })
	return ctx
}

// kill stops a node and its server, and waits until the clients of that server have noticed. Anything that they send
// earlier is lost.
func (c *cluster) kill(name string) {
	c.t.Helper()
	server := c.up[name].NATSAddr()
	c.close(name)
	c.mu.Lock()
	defer c.mu.Unlock()
	isConnected := func(cl *client.Client) bool { return "nats://"+cl.ServerAddr() == server || cl.HasTCPTo(name) }
	c.until(func() bool { return !slices.ContainsFunc(c.clients, isConnected) },
		"a client stays with the server of "+name)
}

// close is kill without that wait.
func (c *cluster) close(name string) {
	c.t.Helper()
	c.hosts.Stop(name)
	delete(c.routes, name)
}

// silence kills a node and publishes heartbeats in its name on conn. It repeats write until the outcome is unknown,
// which shows that it was sent: no write is sent to a node that is marked down.
func (c *cluster) silence(conn *nats.Conn, name string, write func() error) {
	c.t.Helper()
	beat := events.Beat{Node: name, Run: events.NewClock(time.Now).Next(), Map: c.up[name].Info().Map}
	c.kill(name)
	c.until(func() bool {
		if err := errors.Join(conn.Publish(events.NewSubjects("").Beat(name), beat.Message()), conn.Flush()); err != nil {
			c.t.Fatal(err)
		}
		return errors.Is(write(), events.ErrUnknown)
	}, "a write that "+name+" does not answer is not unknown")
}

func (c *cluster) stop() {
	for name := range c.up {
		c.kill(name)
	}
}

// restart stops all nodes and starts them with another cluster map.
func (c *cluster) restart(clusterMap events.Cluster) {
	c.t.Helper()
	c.stop()
	c.clusterMap = clusterMap
	c.startAll()
}

func (c *cluster) urls() (list []string) {
	if c.outside != "" {
		return []string{c.outside}
	}
	for _, n := range c.up {
		list = append(list, n.NATSAddr())
	}
	return list
}

// connect returns a plain NATS connection to the cluster.
func (c *cluster) connect() *nats.Conn {
	c.t.Helper()
	conn, err := nats.Connect(c.urls()[0])
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(conn.Close)
	return conn
}

// client connects through every server that is up. A test that expects a timeout sets its own.
func (c *cluster) client(change ...func(*client.Options)) *client.Client {
	c.t.Helper()
	o := client.Options{Servers: c.urls(), Timeout: needs.Patience}
	for _, f := range change {
		f(&o)
	}
	cl, err := client.Connect(o)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { cl.Close() })
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clients = append(c.clients, cl)
	return cl
}

// awaitReady waits until every node that was started answers cl, and is ready unless it is refilling.
func (c *cluster) awaitReady(cl *client.Client) {
	c.t.Helper()
	c.until(func() bool {
		status, err := cl.Status(c.t.Context())
		up := 0
		for _, n := range status {
			if n.Up {
				up++
			}
		}
		return err == nil && up == len(c.up)
	}, "the nodes did not all answer")
	for name, n := range c.up {
		c.until(func() bool { return n.Info().Filling || n.Ready() == nil }, name+" is not ready")
	}
}

// awaitDown waits until every running node has marked the named node as down.
func (c *cluster) awaitDown(name string) {
	c.t.Helper()
	c.hosts.AwaitDown(name)
}

func (c *cluster) put(cl *client.Client, key, value string, opts ...client.Option) client.Result {
	c.t.Helper()
	r, err := cl.Put(context.Background(), []byte(key), []byte(value), opts...)
	if err != nil {
		c.t.Fatalf("put %q: %v", key, err)
	}
	return r
}

func (c *cluster) get(cl *client.Client, key string) string {
	c.t.Helper()
	r, err := cl.Get(context.Background(), []byte(key))
	if err != nil {
		c.t.Fatalf("get %q: %v", key, err)
	}
	return string(r.Value)
}

// keyOf returns a key that the node called owner owns.
func (c *cluster) keyOf(owner string, salt int) string {
	c.t.Helper()
	clusterMap, err := placement.New(c.clusterMap)
	if err != nil {
		c.t.Fatal(err)
	}
	for i := 0; ; i++ {
		key := fmt.Sprintf("key-%d-%d", salt, i)
		if clusterMap.NodeName(clusterMap.Owners([]byte(key), nil)[0]) == owner {
			return key
		}
	}
}
