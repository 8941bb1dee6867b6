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

// TestMain lets the test binary be dht itself: the nodes are processes of it.
func TestMain(m *testing.M) {
	_ = os.Setenv("GORACE", "atexit_sleep_ms=0") // otherwise every race-built process ends a second late
	testscript.Main(m, map[string]func(){"dht": func() { os.Exit(cli.Main()) }, "nats-server": natsServer})
}

const nodes = 5

// cluster is five nodes, each a process with a NATS server of its own. They reach each
// other through links, which can be cut. Each has its own cluster file, for the links are
// where others are to it.
type cluster struct {
	t           *testing.T
	program     string // that nodes are started from
	hasOldNodes bool   // some nodes run an earlier release, which dht status reports
	newcomers   string // replaces program once the first members run; empty: it stays
	folder      string // of the cluster files and the data
	first       int    // port
	links       links
	nodes       [nodes]*exec.Cmd
	files       [nodes]string // that they start with
	env         []string      // of every process, beside that of the test
	credentials credentials
	clocks      bool // each node has one of its own
	// machines are the hosts on which the nodes run; nil: all are here, and links lead from each to the others.
	machines [nodes]*hosts.Host
	network  *hosts.Network
}

// alike is the rule of every node where a test wants no other ones.
var alike = slices.Repeat([]string{"otherwise"}, nodes)

// newCluster starts all nodes, and returns when they take part. The first rules are in force. A
// node for which these have no place waits, with a file of those that have one.
func newCluster(t *testing.T, copies int, rules ...[]string) *cluster {
	t.Helper()
	return newClusterOf(t, "dht", copies, rules...)
}

// newClusterOf is the same with another program.
func newClusterOf(t *testing.T, program string, copies int, rules ...[]string) *cluster {
	t.Helper()
	c := &cluster{t: t, program: program, folder: t.TempDir(), first: needs.Ports(t, ports)}
	c.found(copies, rules...)
	return c
}

// newClusterWithClocks is the same where each node has a wall clock of its own, which can be set.
func newClusterWithClocks(t *testing.T, copies int) *cluster {
	t.Helper()
	c := &cluster{t: t, program: buildClock(t), folder: t.TempDir(), first: needs.Ports(t, ports), clocks: true}
	for i := range nodes {
		setClock(t, c.clock(i), 0)
	}
	c.found(copies)
	return c
}

// found writes the files of a new cluster, and starts its nodes.
func (c *cluster) found(copies int, rules ...[]string) {
	c.t.Helper()
	if len(rules) == 0 {
		rules = [][]string{alike}
	}
	for i := range slices.Backward(rules) {
		c.writeFiles(i+1, copies, rules[i])
	}
	c.links.open(c.t, c.first)
	needs.PrintLogFiles(c.t)
	c.t.Cleanup(func() {
		c.endAll()
		c.wantNoRaces()
		if wrong, _ := filepath.Glob(filepath.Join(c.folder, "data-*.older-*")); len(wrong) > 0 {
			c.t.Errorf("taken for older copies: %v", wrong)
		}
	})
	c.startAll(0, len(rules[0]))
	c.program = cmp.Or(c.newcomers, c.program)
	c.startAll(len(rules[0]), nodes) // who is new finds a cluster that runs
}

func name(i int) string { return string(rune('a' + i)) }

// writeFiles writes the cluster file as each node needs it. Who has a rule starts with it.
func (c *cluster) writeFiles(epoch, copies int, rules []string) {
	c.t.Helper()
	for self := range rules {
		text := fmt.Appendf(nil, "name = \"chaos\"\nepoch = %d\ncopies = %d\n", epoch, copies)
		for i, rule := range rules {
			if rule == "" {
				continue
			}
			text = fmt.Appendf(text, "[[node]]\nname = %q\nrule = %q\ndata = %q\n", name(i), rule, "data-"+name(i))
			text = fmt.Appendf(text, "tcp = %q\nroute = %q\nbus = %q\nhttp = %q\n", c.addr(tcp, self, i),
				c.addr(route, self, i), c.addr(bus, i, i), c.addr(page, i, i))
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
	return filepath.Join(c.folder, fmt.Sprintf("%s-%d.toml", name(i), epoch))
}

// addr is where node from reaches node to; a node itself listens where it reaches itself.
func (c *cluster) addr(k kind, from, to int) string {
	if m := c.machines[to]; m != nil {
		return netip.AddrPortFrom(m.Addr(), hostPorts[k]).String()
	}
	return fmt.Sprint("127.0.0.1:", portOf(c.first, k, from, to))
}

// start runs a node that does not run. What it says is appended to its log.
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

// clock is the file that says how far the wall clock of node i is ahead.
func (c *cluster) clock(i int) string { return filepath.Join(c.folder, name(i)+".clock") }

func (c *cluster) signal(i int, s syscall.Signal) { _ = c.nodes[i].Process.Signal(s) }

// end ends a node, and waits for that.
func (c *cluster) end(i int, how syscall.Signal) {
	c.signal(i, how)
	_ = c.nodes[i].Wait()
}

func (c *cluster) endAll() {
	for i := range c.nodes {
		if c.nodes[i] != nil {
			c.end(i, syscall.SIGKILL)
		}
	}
}

const (
	lookEvery = 50 * time.Millisecond
	// startsWithin is generous: the machine may be busy.
	startsWithin = 2 * time.Minute
)

// awaitReady waits until a node serves, or says that it has left the cluster meanwhile.
func (c *cluster) awaitReady(i int) {
	c.t.Helper()
	said := []byte("nothing")
	ok := eventually(c.t, startsWithin, func(ctx context.Context) (ready bool) {
		ready, said = c.credentials.isReady(ctx, c.addr(page, i, i))
		return ready || bytes.Contains(said, []byte("has left the cluster"))
	})
	if !ok {
		c.t.Errorf("%s does not become ready: %s", name(i), said)
	}
}

// eventually is like [needs.Poll], but gives f a context that ends at the limit.
func eventually(t *testing.T, within time.Duration, f func(context.Context) bool) bool {
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	return needs.Poll(within, func() bool { return f(ctx) })
}

// pause waits, and reports whether ctx still goes on.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// doors are where clients ask nodes.
type doors struct {
	credentials
	pages, redis []string // addresses
	client       func(at ...int) *client.Client
}

func (c *cluster) doors() doors {
	d := doors{client: c.client, credentials: c.credentials}
	for i := range nodes {
		d.pages, d.redis = append(d.pages, c.addr(page, i, i)), append(d.redis, c.addr(tcp, i, i))
	}
	return d
}

// awaitRecovery waits until the last fault is healed.
func (c *cluster) awaitRecovery() { c.awaitAlike(30 * time.Second) }

// client is on the bus, at any node or at one.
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

// clientTCP is one of a node, over TCP.
func (c *cluster) clientTCP(i int) *client.Client {
	c.t.Helper()
	return c.connect(func(ctx context.Context) (*client.Client, error) {
		return client.ConnectTCP(ctx, c.addr(tcp, i, i), c.credentials.options())
	})
}

// connect tries again: on a busy machine it takes long to check a password.
func (c *cluster) connect(try func(context.Context) (*client.Client, error)) (cl *client.Client) {
	c.t.Helper()
	var err error
	if !eventually(c.t, startsWithin, func(ctx context.Context) bool { cl, err = try(ctx); return err == nil }) {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = cl.Close() })
	return cl
}

// dht runs a command as anybody would.
func (c *cluster) dht(args ...string) (out, faults string, err error) {
	cmd := exec.CommandContext(c.t.Context(), "dht", append([]string{"-c", c.files[0]}, args...)...)
	cmd.Env = append(os.Environ(), c.env...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err = cmd.Run()
	return stdout.String(), stderr.String(), err
}
