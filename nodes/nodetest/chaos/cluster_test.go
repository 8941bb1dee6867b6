//go:build unix

package chaos_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"dht/client"
	"dht/client/cli"
	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
)

// TestMain lets the test binary act as dht, so that nodes can run as its child processes.
func TestMain(m *testing.M) {
	needs.Isolate()
	_ = os.Setenv("GORACE", "atexit_sleep_ms=0") // otherwise every race-built process ends a second late
	testscript.Main(m, map[string]func(){"dht": func() { os.Exit(cli.Main()) }, "nats-server": natsServer})
}

const nodes = 5

// cluster is five node processes, each with its own NATS server. They reach each other through links, which can be cut.
// Each node has its own cluster file, in which the other nodes' addresses are those of its links.
type cluster struct {
	t           *testing.T
	program     string // the executable that nodes are started from
	hasOldNodes bool   // some nodes run the last release, which dht status reports
	newcomers   string // if set, replaces program once the first members are running
	dir         string // holds the cluster files and the data
	first       int    // the first port
	links       links
	nodes       [nodes]*exec.Cmd
	files       [nodes]string // the cluster file that each node starts with
	env         []string      // added to the environment of every process
	credentials credentials
	isSecured   bool // it has TLS, users and history, as from dht init
	clocks      bool // each node has its own wall clock
	// machines are the hosts that the nodes run on. If they are nil, all nodes run on this machine and use links.
	machines [nodes]*hosts.Host
	network  *hosts.Network
}

// defaultRules gives every node the rule "otherwise".
var defaultRules = slices.Repeat([]string{"otherwise"}, nodes)

// newCluster starts all nodes with the first set of rules, and waits until they are ready. A node without a rule in
// that set starts with the first file that includes it, and waits to be added.
func newCluster(t *testing.T, copies int, rules ...[]string) *cluster {
	t.Helper()
	return newClusterOf(t, "dht", copies, rules...)
}

// newClusterOf is like newCluster, with another executable.
func newClusterOf(t *testing.T, program string, copies int, rules ...[]string) *cluster {
	t.Helper()
	c := &cluster{t: t, program: program, dir: t.TempDir(), first: needs.Ports(t, ports)}
	c.bootstrap(copies, rules...)
	return c
}

// newClusterWithClocks is like newCluster, but gives each node a wall clock that can be set.
func newClusterWithClocks(t *testing.T, copies int) *cluster {
	t.Helper()
	c := &cluster{t: t, program: buildClock(t), dir: t.TempDir(), first: needs.Ports(t, ports), clocks: true}
	for i := range nodes {
		setClock(t, c.clock(i), 0)
	}
	c.bootstrap(copies)
	return c
}

// bootstrap writes the files of a new cluster, and starts its nodes.
func (c *cluster) bootstrap(copies int, rules ...[]string) {
	c.t.Helper()
	if len(rules) == 0 {
		rules = [][]string{defaultRules}
	}
	for i := range slices.Backward(rules) {
		c.writeFiles(i+1, copies, rules[i])
	}
	if c.isSecured {
		c.credentials = c.addUser("admin", "admin")
	}
	c.links.open(c.t, c.first)
	needs.PrintLogFiles(c.t)
	c.t.Cleanup(func() {
		c.killAll()
		c.wantNoRaces()
		if wrong, _ := filepath.Glob(filepath.Join(c.dir, "data-*.older-*")); len(wrong) > 0 {
			c.t.Errorf("data directories were mistaken for older copies: %v", wrong)
		}
	})
	c.startAll(0, len(rules[0]))
	c.program = cmp.Or(c.newcomers, c.program)
	c.startAll(len(rules[0]), nodes) // newcomers find a running cluster
}

func name(i int) string { return string(rune('a' + i)) }

// writeFiles writes each node's cluster file for an epoch. Nodes that have a rule will start with that file.
func (c *cluster) writeFiles(epoch, copies int, rules []string) {
	c.t.Helper()
	for self := range rules {
		text := fmt.Appendf(nil, "name = \"chaos\"\nepoch = %d\ncopies = %d\n", epoch, copies)
		if c.isSecured {
			text = append(text, "tls = \"tls\"\nusers = \"users.toml\"\nhistory = \"7d\"\n"...)
		}
		for i, rule := range rules {
			if rule == "" {
				continue
			}
			text = fmt.Appendf(text, "[[node]]\nname = %q\nrule = %q\ndata = %q\n", name(i), rule, "data-"+name(i))
			text = fmt.Appendf(text, "tcp = %q\nroute = %q\nbus = %q\nhttp = %q\n", c.addr(tcp, self, i),
				c.addr(route, self, i), c.addr(bus, i, i), c.addr(httpAPI, i, i))
		}
		if err := os.WriteFile(c.file(self, epoch), text, 0o600); err != nil {
			c.t.Fatal(err)
		}
		if rules[self] != "" {
			c.files[self] = c.file(self, epoch)
		}
	}
}

func (c *cluster) file(i, epoch int) string {
	return filepath.Join(c.dir, fmt.Sprintf("%s-%d.toml", name(i), epoch))
}

// addr returns the address at which node from reaches node to. If they are equal, it is the listening address.
func (c *cluster) addr(k kind, from, to int) string {
	if m := c.machines[to]; m != nil {
		return netip.AddrPortFrom(m.Addr(), hostPorts[k]).String()
	}
	return fmt.Sprint("127.0.0.1:", portOf(c.first, k, from, to))
}

// start starts a stopped node. Its output is appended to its log.
func (c *cluster) start(i int) {
	c.t.Helper()
	log := needs.LogFile(c.t, name(i))
	defer log.Close()
	c.nodes[i] = exec.Command(c.program, "-c", c.files[i], "node", name(i))
	c.nodes[i].Stdout, c.nodes[i].Stderr = log, log
	c.nodes[i].Env = append(os.Environ(), c.env...)
	if c.clocks {
		c.nodes[i].Env = append(c.nodes[i].Env, clockFile+"="+c.clock(i))
	}
	start := c.nodes[i].Start
	if m := c.machines[i]; m != nil {
		start = func() error { return m.Do(c.nodes[i].Start) }
	}
	if err := start(); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) startAll(from, to int) {
	c.t.Helper()
	for i := from; i < to; i++ {
		c.start(i)
	}
	for i := from; i < to; i++ {
		c.awaitReady(i)
	}
}

// clock returns the file that holds the offset of node i's wall clock.
func (c *cluster) clock(i int) string { return filepath.Join(c.dir, name(i)+".clock") }

func (c *cluster) signal(i int, s syscall.Signal) { _ = c.nodes[i].Process.Signal(s) }

// stop sends a signal to a node, and waits until it has exited.
func (c *cluster) stop(i int, how syscall.Signal) {
	c.signal(i, how)
	_ = c.nodes[i].Wait()
}

func (c *cluster) killAll() {
	for i := range c.nodes {
		if c.nodes[i] != nil {
			c.stop(i, syscall.SIGKILL)
		}
	}
}

const (
	pollInterval = 50 * time.Millisecond
	// startTimeout is generous, because the machine may be busy.
	startTimeout = 2 * time.Minute
)

// awaitReady waits until a node is ready, or reports that it has left the cluster.
func (c *cluster) awaitReady(i int) {
	c.t.Helper()
	output := []byte("nothing")
	ok := eventually(c.t, startTimeout, func(ctx context.Context) (ready bool) {
		ready, output = c.credentials.isReady(ctx, c.addr(httpAPI, i, i))
		return ready || bytes.Contains(output, []byte("has left the cluster"))
	})
	if !ok {
		c.t.Errorf("%s does not become ready: %s", name(i), output)
	}
}

// eventually is like [needs.Poll], but gives f a context that ends at the limit.
func eventually(t *testing.T, within time.Duration, f func(context.Context) bool) bool {
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	return needs.Poll(within, func() bool { return f(ctx) })
}

// pause waits for d, and returns false if ctx is done first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// endpoints are the addresses at which clients reach the nodes.
type endpoints struct {
	credentials
	httpAddrs, redis []string // addresses
	client           func(at ...int) *client.Client
}

func (c *cluster) endpoints() endpoints {
	d := endpoints{client: c.client, credentials: c.credentials}
	for i := range nodes {
		d.httpAddrs, d.redis = append(d.httpAddrs, c.addr(httpAPI, i, i)), append(d.redis, c.addr(tcp, i, i))
	}
	return d
}

// awaitRecovery waits until the cluster has recovered from the last fault.
func (c *cluster) awaitRecovery() { c.awaitConvergence(30 * time.Second) }

// client returns a bus client of the given nodes, or of all nodes.
func (c *cluster) client(at ...int) *client.Client {
	c.t.Helper()
	if len(at) == 0 {
		at = []int{0, 1, 2, 3, 4}
	}
	o := c.credentials.options()
	for _, i := range at {
		o.Servers = append(o.Servers, "nats://"+c.addr(bus, i, i))
	}
	return c.connect(func(context.Context) (*client.Client, error) { return client.Connect(o) })
}

// clientTCP returns a TCP client of node i.
func (c *cluster) clientTCP(i int) *client.Client {
	c.t.Helper()
	return c.connect(func(ctx context.Context) (*client.Client, error) {
		return client.ConnectTCP(ctx, c.addr(tcp, i, i), c.credentials.options())
	})
}

// connect retries, because checking a password can take long on a busy machine.
func (c *cluster) connect(try func(context.Context) (*client.Client, error)) (cl *client.Client) {
	c.t.Helper()
	var err error
	if !eventually(c.t, startTimeout, func(ctx context.Context) bool { cl, err = try(ctx); return err == nil }) {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = cl.Close() })
	return cl
}

// dht runs a command with the first node's cluster file.
func (c *cluster) dht(args ...string) (out, errOut string, err error) {
	cmd := exec.CommandContext(c.t.Context(), "dht", append([]string{"-c", c.files[0]}, args...)...)
	cmd.Env = append(os.Environ(), c.env...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err = cmd.Run()
	return stdout.String(), stderr.String(), err
}
