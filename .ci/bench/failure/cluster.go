//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"dht/configs"
	"dht/events"
	"dht/nodes/nodetest/hosts"
	"dht/nodes/tcp/resp"
)

const (
	connections = 14
	interval    = 140 * time.Millisecond // between the requests of a connection, on average
	keys        = 30                     // of each kind; few enough that most writes are forwarded to their coordinator
	shortValue  = 100
	recovery    = 5 * time.Second // from the end of a fault until the next, at least
	redisAddr   = "127.0.0.1:6379"
	victim      = 2 // the index of the node that fails
)

var names = [3]string{"a", "b", "c"}

// cluster is three nodes, and what their clients have observed.
type cluster struct {
	name    string
	program string
	dir     string
	hosts   [3]*hosts.Host
	nodes   [3]*exec.Cmd

	mu      sync.Mutex    // guards what follows
	since   time.Time     // the last call of take
	longest time.Duration // of the requests that have ended since then
	failed  int           // how many of those returned an error
}

// measure starts a cluster, and injects the fault of r repeatedly while clients send requests. It returns the
// effect of each fault.
func measure(ctx context.Context, program string, r row) (faults []effect, err error) {
	network, err := hosts.Open(false, 1)
	if err != nil {
		return nil, err
	}
	defer network.Close()

	c := &cluster{name: r.name + ", " + program, program: program, since: time.Now()}
	defer c.close()
	if err := c.start(ctx, network); err != nil {
		return nil, err
	}

	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for i := range connections {
		// Clients connect only to the nodes before the victim, so that their connections survive the faults.
		conn, err := c.connect(ctx, c.hosts[i%victim])
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { _ = conn.Close() })
		clients.Go(func() { cancel(c.load(ctx, conn, r.longValue)) })
	}

	sleep(ctx, recovery)
	for len(faults) < *faultCount && ctx.Err() == nil {
		sleep(ctx, rand.N(time.Second)) // the pause depends on the time since the last heartbeat
		// Discard what the clients have observed before the fault.
		c.take()
		if err := c.inject(ctx, r.fault); err != nil {
			return nil, err
		}

		sleep(ctx, recovery)
		longest, count := c.take()
		faults = append(faults, effect{longest, count})
	}
	return faults, context.Cause(ctx)
}

func (c *cluster) start(ctx context.Context, network *hosts.Network) (err error) {
	if c.dir, err = os.MkdirTemp("", "dht-bench-"); err != nil {
		return err
	}

	args := []string{"init", "bench", "--folder", filepath.Join(c.dir, "bench")}
	for i, name := range names {
		if c.hosts[i], err = network.Add(); err != nil {
			return err
		}
		args = append(args, fmt.Sprint(name, "=", c.hosts[i].Addr()))
	}
	if out, err := c.command(ctx, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	if err := errors.Join(c.startNode(ctx, 0), c.startNode(ctx, 1), c.startNode(ctx, 2)); err != nil {
		return err
	}

	conn, err := c.connect(ctx, c.hosts[victim])
	if err != nil {
		return err
	}
	return conn.Close()
}

func (c *cluster) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, c.program, args...)
	cmd.Env = []string{"HOME=" + c.dir} // keeps the user's own cluster out of it
	return cmd
}

func (c *cluster) startNode(ctx context.Context, i int) error {
	file := filepath.Join(c.dir, "bench", "hosts", names[i], "cluster.toml")
	c.nodes[i] = c.command(ctx, "-c", file, "node", names[i], "--redis", redisAddr)
	return c.hosts[i].Do(c.nodes[i].Start)
}

func (c *cluster) kill(i int) {
	if node := c.nodes[i]; node != nil && node.Process != nil {
		_ = node.Process.Kill()
		_ = node.Wait()
	}
}

func (c *cluster) close() {
	for i := range c.nodes {
		c.kill(i)
	}
	_ = os.RemoveAll(c.dir)
}

// inject makes the victim fail, and brings it back after a while. Any fault but kill and freeze cuts its network link.
func (c *cluster) inject(ctx context.Context, fault string) error {
	switch fault {
	case "kill":
		c.kill(victim)
		sleep(ctx, *downTime)
		return c.startNode(ctx, victim)
	case "freeze":
		process := c.nodes[victim].Process
		err := process.Signal(syscall.SIGSTOP)
		sleep(ctx, *downTime)
		return errors.Join(err, process.Signal(syscall.SIGCONT))
	}

	c.hosts[victim].Set(hosts.Link{Loss: 1})
	sleep(ctx, *downTime)
	c.hosts[victim].Set(hosts.Link{})
	return nil
}

// connect logs in to the node on a host, and waits until the node serves requests.
func (c *cluster) connect(ctx context.Context, host *hosts.Host) (conn net.Conn, err error) {
	user, password, err := configs.LoadLogin(filepath.Join(c.dir, "bench", "login"))
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for ; ctx.Err() == nil; sleep(ctx, 100*time.Millisecond) {
		err = host.Do(func() (err error) {
			conn, err = net.Dial("tcp", redisAddr)
			return err
		})
		if err != nil {
			continue
		}

		if err = checkReady(conn, user, password); err == nil {
			return conn, nil
		}
		_ = conn.Close()
	}
	return nil, errors.Join(ctx.Err(), err)
}

func checkReady(conn net.Conn, user, password string) error {
	if _, err := resp.Once(conn, []byte("AUTH"), []byte(user), []byte(password)); err != nil {
		return err
	}
	reply, err := resp.Once(conn, []byte("DHT"), []byte(events.OpInfo))
	if err != nil {
		return err
	}
	if info, err := events.DecodeInfo(reply.Text); err != nil || info.Filling {
		return fmt.Errorf("the node does not serve yet: %.100q", reply.Text)
	}
	return nil
}

// load sends requests until the connection fails.
func (c *cluster) load(ctx context.Context, conn net.Conn, longValue int) error {
	for {
		sleep(ctx, rand.N(2*interval))
		command := randomCommand(longValue)
		begun := time.Now()
		reply, err := resp.Once(conn, command...)
		if err != nil {
			return err
		}

		c.mu.Lock()
		c.longest = max(c.longest, time.Since(begun))
		if took := time.Since(begun); *logAbove > 0 && (took > *logAbove || reply.Kind == '-') {
			log.Printf("%s: %s %s began at %+.2f s and took %.2f s: %.100s", c.name, command[0], command[1],
				begun.Sub(c.since).Seconds(), took.Seconds(), reply.Text)
		}
		if reply.Kind == '-' {
			c.failed++
		}
		c.mu.Unlock()
	}
}

// take returns the longest request and the number of errors since the last call.
func (c *cluster) take() (longest time.Duration, failed int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	longest, failed = c.longest, c.failed
	c.longest, c.failed = 0, 0
	c.since = time.Now()
	return longest, failed
}

// randomCommand returns a read, a write, an update or a transaction.
func randomCommand(longValue int) [][]byte {
	key := func(prefix string) []byte { return fmt.Append(nil, prefix, rand.N(keys)) }
	value := randomValue(shortValue)

	switch n := rand.N(20); {
	case n < 1:
		return [][]byte{[]byte("SET"), key("value:"), randomValue(longValue)}
	case n < 5:
		return [][]byte{[]byte("SET"), key("value:"), value}
	case n < 8:
		return [][]byte{[]byte("INCR"), key("counter:")}
	case n < 10:
		return [][]byte{[]byte("HSET"), key("hash:"), []byte("field"), value}
	case n < 12:
		return [][]byte{[]byte("MSET"), key("value:"), value, key("other:"), value}
	}
	return [][]byte{[]byte("GET"), key("value:")}
}

func randomValue(size int) []byte {
	value := make([]byte, size)
	for i := range value {
		value[i] = byte('a' + rand.N(26))
	}
	return value
}
