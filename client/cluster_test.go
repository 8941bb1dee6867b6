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
	needs.Overlap()
	goleak.VerifyTestMain(beside{m})
}

// beside runs all tests beside the cluster that the examples find at NATS_URL.
type beside struct{ *testing.M }

func (m beside) Run() int {
	folder, err := os.MkdirTemp("", "dht-examples-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(folder)
	b, err := broker.Open(context.Background(), broker.Options{Name: "examples", Listen: "127.0.0.1:0"})
	if err != nil {
		panic(err)
	}
	defer b.Close()
	nodes, err := hosttest.Start(context.Background(), hosttest.Config(example(1, 1), b.URL(), folder))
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

// cluster is a set of whole nodes, each in its own folder and with a NATS server of
// its own, unless there is an outside one.
type cluster struct {
	hosts  *hosttest.Fixture
	t      testing.TB
	folder string
	law    events.Cluster
	skew   map[string]time.Duration // of nodes' clocks
	later  atomic.Int64             // nanoseconds that nodes believe to have passed meanwhile
	up     map[string]*host.Node    // hosts.Nodes
	routes map[string]string        // of those that are up

	tcp     map[string]string // where nodes listen for each other, if they do
	outside string            // URL of the NATS server of all nodes; empty: each has its own

	mu      sync.Mutex // guards clients: parallel tests may share a cluster
	clients []*client.Client
}

func example(epoch uint64, copies events.Copies) events.Cluster {
	return events.Cluster{Name: "three", Epoch: epoch, Copies: copies, Nodes: []events.Member{
		{Name: "linux", Rule: "md5 % 2 == 0"}, {Name: "mac", Rule: "sha1 % 3 == 0"}, {Name: "android", Rule: "otherwise"}}}
}

// newCluster starts every node of law.
func newCluster(t testing.TB, law events.Cluster) *cluster {
	t.Helper()
	return newClusterOn(t, law, "")
}

func newClusterOn(t testing.TB, law events.Cluster, outside string) *cluster {
	t.Helper()
	c := &cluster{outside: outside, t: t, folder: t.TempDir(), law: law, skew: map[string]time.Duration{},
		routes: map[string]string{}}
	c.begin()
	return c
}

// newClusterOver is newCluster of nodes that reach each other over TCP, too.
func newClusterOver(t testing.TB, law events.Cluster) *cluster {
	t.Helper()
	c := &cluster{t: t, folder: t.TempDir(), law: law, skew: map[string]time.Duration{},
		routes: map[string]string{}, tcp: map[string]string{}}
	for _, n := range law.Nodes {
		c.tcp[n.Name] = needs.Addr(t)
	}
	c.begin()
	return c
}

// begin starts all nodes, and waits until they take part.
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

// startAll starts all nodes together, because each listens for others of its name for a quarter of a second.
func (c *cluster) startAll() {
	c.t.Helper()
	if c.outside == "" {
		for _, n := range c.law.Nodes {
			c.routes[n.Name] = needs.Addr(c.t)
		}
	}
	var opts []host.Options
	for _, n := range c.law.Nodes {
		opts = append(opts, c.options(n.Name, n.Name))
	}
	c.hosts.Start(opts...)
	for _, n := range c.up {
		c.joined(n)
	}
}

// tryStart starts the node called name; as is what this process is called here.
func (c *cluster) tryStart(name, as string) error {
	node, err := c.hosts.Open(c.t.Context(), c.options(name, as))
	if err != nil {
		return err
	}
	c.up[as] = node
	if c.outside == "" {
		c.routes[name] = node.RouteAddr().String()
		c.joined(node)
	}
	return nil
}

func (c *cluster) options(name, as string) host.Options {
	config := c.config(as)
	self, err := config.Node(name)
	if err != nil {
		c.t.Fatal(err)
	}
	skew := c.skew[name]
	now := func() time.Time { return c.now().Add(skew) }
	return host.Options{Config: config, Node: self, Now: now}
}

// config is the cluster file by which a node starts now; as is its folder.
func (c *cluster) config(as string) *configs.Config {
	config := hosttest.Config(c.law, c.outside, c.folder)
	for i := range config.Nodes {
		n := &config.Nodes[i]
		n.Route, n.TCP, n.Data = c.routes[n.Name], c.tcp[n.Name], filepath.Join(c.folder, as)
	}
	return config
}

func (c *cluster) now() time.Time { return time.Now().Add(time.Duration(c.later.Load())) }

// joined waits until the server of node n has met all others.
func (c *cluster) joined(n *host.Node) {
	c.t.Helper()
	c.until(func() bool {
		return !slices.ContainsFunc(n.Info().Links, func(l events.Link) bool {
			return l.Path == events.PathRoute && l.State != events.LinkUp
		})
	}, "the servers did not join")
}

// until polls a condition that no channel reports.
func (c *cluster) until(condition func() bool, otherwise string) {
	c.t.Helper()
	needs.Until(c.t, otherwise, condition)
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

// kill takes a node with its server away, and waits until the clients of that server have noticed: what they send
// before is lost.
func (c *cluster) kill(name string) {
	c.t.Helper()
	server := c.up[name].NATSAddr()
	c.close(name)
	c.mu.Lock()
	defer c.mu.Unlock()
	isThere := func(cl *client.Client) bool { return "nats://"+cl.ServerAddr() == server || cl.HasTCPTo(name) }
	c.until(func() bool { return !slices.ContainsFunc(c.clients, isThere) }, "a client stays with the server of "+name)
}

// close is kill without that wait.
func (c *cluster) close(name string) {
	c.t.Helper()
	c.hosts.Stop(name)
	delete(c.routes, name)
}

// silence kills a node, says over conn that it is up, and repeats a write to a key of it
// until that is sent: as long as the node is held for down it is not.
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

// restart stops everything and starts it under another law.
func (c *cluster) restart(law events.Cluster) {
	c.t.Helper()
	c.stop()
	c.law = law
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

// connect is a connection to NATS of somebody who knows nothing else.
func (c *cluster) connect() *nats.Conn {
	c.t.Helper()
	conn, err := nats.Connect(c.urls()[0])
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(conn.Close)
	return conn
}

// client connects through every server that is up.
func (c *cluster) client(change ...func(*client.Options)) *client.Client {
	c.t.Helper()
	o := client.Options{Servers: c.urls(), Timeout: 5 * time.Second}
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

// eachUp waits until every node that was started answers cl, and is ready unless it is refilling.
func (c *cluster) eachUp(cl *client.Client) {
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

// allHoldForDown waits until all nodes that are up do.
func (c *cluster) allHoldForDown(name string) {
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
	law, err := placement.New(c.law)
	if err != nil {
		c.t.Fatal(err)
	}
	for i := 0; ; i++ {
		key := fmt.Sprintf("key-%d-%d", salt, i)
		if law.NodeName(law.Owners([]byte(key), nil)[0]) == owner {
			return key
		}
	}
}
