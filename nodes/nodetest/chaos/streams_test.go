//go:build unix

package chaos_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// TestStreams injects faults into two nodes, their standbys, and the NATS servers that store their journals.
func TestStreams(t *testing.T) {
	t.Parallel()
	runTime := testDuration(t)
	c := newStreams(t)
	l := newLoad(t)
	l.run(c.endpoints(), c.awaitRecovery, func() []fault { return c.disturb(l.begun, runTime) })
}

// TestStreams_Outages logs how long a node is unavailable for writes after each kind of fault.
func TestStreams_Outages(t *testing.T) {
	t.Parallel()
	testDuration(t)
	c := newStreams(t)
	cl, key := c.client(), c.keyOfA()
	follower := func() int { return (c.leader() + 1) % servers }
	for i, fault := range []struct {
		what    string
		how     syscall.Signal
		targets []func() int // each returns the index of a process
	}{
		{"the active node is stopped cleanly", syscall.SIGTERM, []func() int{c.active}},
		{"the active node is killed", syscall.SIGKILL, []func() int{c.active}},
		{"the active node is paused", syscall.SIGSTOP, []func() int{c.active}},
		{"a follower of the stream is killed", syscall.SIGKILL, []func() int{follower}},
		{"the server that leads the stream is killed", syscall.SIGKILL, []func() int{c.leader}},
		{"the server that leads the stream is paused", syscall.SIGSTOP, []func() int{c.leader}},
		{"the active node and the leading server are killed", syscall.SIGKILL, []func() int{c.active, c.leader}},
	} {
		if i > 2 && os.Getenv("DHT_CHAOS") == "" { // these take a minute, and TestStreams does the same at random
			break
		}
		var victims []int
		for _, target := range fault.targets {
			victims = append(victims, target())
		}
		if _, err := cl.Put(t.Context(), key, nil); err != nil {
			t.Fatal(err)
		}
		begun := time.Now()
		for _, i := range victims {
			c.disrupt(i, fault.how)
		}
		if !eventually(t, startTimeout, func(ctx context.Context) bool {
			_, err := cl.Put(ctx, key, nil)
			return err == nil
		}) {
			t.Errorf("%s: writes did not resume", fault.what)
		}
		t.Logf("%s: %v", fault.what, time.Since(begun).Round(10*time.Millisecond))
		for _, i := range victims {
			c.heal(i, fault.how)
		}
		c.awaitRedundancy()
	}
}

// A paused node that has been replaced by its standby never returns a stale value, even for a request that is waiting
// when it wakes. DHT_CHAOS lengthens the pause.
func TestStreams_OldNodeWakes(t *testing.T) {
	t.Parallel()
	runTime := max(5*time.Second, testDuration(t)/4)
	c := newStreams(t)
	cl, key := c.client(), c.keyOfA()
	if _, err := cl.Put(t.Context(), key, []byte("old")); err != nil {
		t.Fatal(err)
	}
	old := c.active()
	conn, err := net.Dial("tcp", c.addr(redisPort+old-servers))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if before, err := resp.Once(conn, []byte("GET"), key); err != nil || string(before.Text) != "old" {
		t.Fatalf("before: %s, %v", before.Text, err)
	}
	_ = c.run[old].Process.Signal(syscall.SIGSTOP)
	begun := time.Now()
	if !eventually(t, startTimeout, func(ctx context.Context) bool {
		_, err = cl.Put(ctx, key, []byte("new"))
		return err == nil
	}) {
		t.Fatalf("the standby did not take over: %v", err)
	}
	pause(t.Context(), runTime-time.Since(begun))
	woken := make(chan struct{})
	go func() {
		defer close(woken)
		pause(t.Context(), pollInterval) // let the request arrive first
		_ = c.run[old].Process.Signal(syscall.SIGCONT)
	}()
	answers := map[string]int{}
	for err == nil { // until the old node exits
		var answer resp.Reply
		if answer, err = resp.Once(conn, []byte("GET"), key); err == nil {
			answers[string(answer.Text)]++
		}
	}
	if <-woken; len(answers) == 0 || answers["old"] > 0 {
		t.Errorf("after waking it replied %v, want some replies and never old", answers)
	}
	t.Logf("after waking it replied %v", answers)
}

const (
	servers = 3
	// nodeProcesses is the number of processes for the two nodes, each of which has a standby.
	nodeProcesses = 4
)

// streams is a cluster whose journals are in JetStream. Node processes 0 and 1 run node a, and 2 and 3 run node b.
type streams struct {
	t     *testing.T
	dir   string
	first int // the first port
	run   [servers + nodeProcesses]*exec.Cmd
}

// natsServer runs a NATS server from a configuration file until it is killed. The test binary runs it when invoked as
// nats-server.
func natsServer() {
	o, err := server.ProcessConfigFile(os.Args[1])
	if err == nil {
		var s *server.Server
		if s, err = server.NewServer(o); err == nil {
			s.ConfigureLogger()
			s.Start()
			s.WaitForShutdown()
			return
		}
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

func newStreams(t *testing.T) *streams {
	t.Helper()
	c := &streams{t: t, dir: t.TempDir(), first: needs.Ports(t, ports)}
	needs.PrintLogFiles(t)
	t.Cleanup(func() {
		for i, p := range c.run {
			if p != nil {
				c.stop(i, syscall.SIGKILL)
			}
		}
	})
	c.writeFiles()
	for i := range c.run {
		c.start(i)
	}
	c.awaitReady()
	return c
}

func (c *streams) addr(i int) string { return fmt.Sprint("127.0.0.1:", c.first+i) }

const (
	clientPort = iota * servers
	routePort
	httpPort
	redisPort = httpPort + nodeProcesses
)

func (c *streams) writeFiles() {
	write := func(name, format string, args ...any) {
		if err := os.WriteFile(filepath.Join(c.dir, name), fmt.Appendf(nil, format, args...), 0o600); err != nil {
			c.t.Fatal(err)
		}
	}
	var routes, urls []string
	for i := range servers {
		routes = append(routes, "nats://"+c.addr(routePort+i))
		urls = append(urls, "nats://"+c.addr(clientPort+i))
	}
	for i := range servers {
		write(fmt.Sprint(i, ".conf"), "server_name: s%d\nlisten: %q\njetstream { store_dir: %q, sync_interval: always }\n"+
			"cluster { name: chaos, listen: %q, routes: [%s] }\n", i, c.addr(clientPort+i),
			filepath.Join(c.dir, fmt.Sprint("js", i)), c.addr(routePort+i), strings.Join(routes, ","))
	}
	for i := range nodeProcesses {
		text := fmt.Sprintf("name = \"chaos\"\nepoch = 1\njournal = \"jetstream\"\nreplicas = 3\nnats = [%q, %q, %q]\n",
			urls[0], urls[1], urls[2])
		for node := range nodeProcesses / 2 {
			at := i // this process's own addresses
			if i/2 != node {
				at = 2 * node
			}
			text += fmt.Sprintf("[[node]]\nname = %q\nrule = \"otherwise\"\nhttp = %q\ntcp = %q\n",
				name(node), c.addr(httpPort+at), c.addr(redisPort+at))
		}
		write(fmt.Sprint(i, ".toml"), "%s", text)
	}
}

// start starts the stopped process i. The servers have the lowest indexes.
func (c *streams) start(i int) {
	c.t.Helper()
	what, program, args := fmt.Sprint("s", i), "nats-server", []string{filepath.Join(c.dir, fmt.Sprint(i, ".conf"))}
	if node := i - servers; node >= 0 {
		what, program = fmt.Sprint(name(node/2), node%2), "dht"
		args = []string{"-c", filepath.Join(c.dir, fmt.Sprint(node, ".toml")), "node", name(node / 2), "--standby"}
	}
	log := needs.LogFile(c.t, what)
	defer log.Close()
	c.run[i] = exec.Command(program, args...)
	c.run[i].Stdout, c.run[i].Stderr = log, log
	if err := c.run[i].Start(); err != nil {
		c.t.Fatal(err)
	}
}

func (c *streams) stop(i int, how syscall.Signal) {
	_ = c.run[i].Process.Signal(how)
	_ = c.run[i].Wait()
}

// awaitReady waits until both nodes are ready.
func (c *streams) awaitReady() {
	c.t.Helper()
	for node := range nodeProcesses / 2 {
		var output [2][]byte
		if !eventually(c.t, startTimeout, func(ctx context.Context) (ready bool) {
			for i := range output {
				var now bool
				now, output[i] = credentials{}.isReady(ctx, c.addr(httpPort+2*node+i))
				ready = ready || now
			}
			return ready
		}) {
			c.t.Errorf("%s does not become ready: %s", name(node), output)
		}
	}
}

func (c *streams) awaitRecovery() { c.awaitReady() }

func (c *streams) endpoints() endpoints {
	d := endpoints{client: c.client}
	for i := range nodeProcesses {
		d.httpAddrs, d.redis = append(d.httpAddrs, c.addr(httpPort+i)), append(d.redis, c.addr(redisPort+i))
	}
	return d
}

func (c *streams) client(...int) *client.Client {
	c.t.Helper()
	o := credentials{}.options()
	for i := range servers {
		o.Servers = append(o.Servers, "nats://"+c.addr(clientPort+i))
	}
	cl, err := client.Connect(o)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = cl.Close() })
	return cl
}

// disturb repeatedly kills or pauses a server or a node, until the time is up.
func (c *streams) disturb(begun time.Time, runTime time.Duration) (faults []fault) {
	for time.Since(begun) < runTime {
		pause(c.t.Context(), rand.N(4*time.Second))
		i, how := rand.IntN(len(c.run)), []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM, syscall.SIGSTOP}[rand.IntN(3)]
		f := fault{what: fmt.Sprint(filepath.Base(c.run[i].Path), " ", i, " ", how), from: time.Since(begun)}
		f.lasts = shortest + rand.N(2*longest)
		c.disrupt(i, how)
		pause(c.t.Context(), f.lasts)
		c.heal(i, how)
		f.to = time.Since(begun)
		faults = append(faults, f)
		c.restartExited()
	}
	return faults
}

// disrupt terminates or pauses a process.
func (c *streams) disrupt(i int, how syscall.Signal) {
	if how == syscall.SIGSTOP {
		_ = c.run[i].Process.Signal(how)
	} else {
		c.stop(i, how)
	}
}

// heal resumes or restarts a process.
func (c *streams) heal(i int, how syscall.Signal) {
	if how == syscall.SIGSTOP {
		_ = c.run[i].Process.Signal(syscall.SIGCONT)
	} else {
		c.start(i)
	}
}

// restartExited restarts processes that have exited, as a supervisor would. A node exits if its servers have lost
// writes.
func (c *streams) restartExited() {
	for i := range c.run {
		var status syscall.WaitStatus
		if pid, err := syscall.Wait4(c.run[i].Process.Pid, &status, syscall.WNOHANG, nil); err == nil && pid != 0 {
			c.start(i)
		}
	}
}

// keyOfA returns a key that node a owns.
func (c *streams) keyOfA() []byte {
	c.t.Helper()
	m, err := c.client().Map(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	key := []byte("key")
	for m.Names(m.Owners(key, nil))[0] != "a" {
		key = append(key, '+')
	}
	return key
}

// stream returns the status of node a's stream.
func (c *streams) stream() *events.Stream {
	c.t.Helper()
	list, err := c.client().Status(c.t.Context())
	if err != nil || !list[0].Up || list[0].Info.Stream == nil {
		return &events.Stream{}
	}
	return list[0].Info.Stream
}

// active returns the index of the active process of node a.
func (c *streams) active() int {
	for i := servers; i < servers+2; i++ {
		if strings.HasSuffix(c.stream().Active, fmt.Sprintf("(process %d)", c.run[i].Process.Pid)) {
			return i
		}
	}
	c.t.Fatalf("node a has no active process: %v", c.stream())
	return 0
}

// leader returns the index of the server that leads the stream of node a.
func (c *streams) leader() (i int) {
	if _, err := fmt.Sscanf(c.stream().Leader, "s%d", &i); err != nil {
		c.t.Fatal(err)
	}
	return i
}

// awaitRedundancy waits until all replicas of node a's stream are current, and the node has a standby.
func (c *streams) awaitRedundancy() {
	c.t.Helper()
	if !eventually(c.t, startTimeout, func(context.Context) bool {
		c.restartExited()
		s := c.stream()
		return s.Leader != "" && len(s.Behind) == 0 && len(s.Standby) == 1
	}) {
		c.t.Fatalf("the stream lacks a leader, a replica or a standby: %v", c.stream())
	}
}
