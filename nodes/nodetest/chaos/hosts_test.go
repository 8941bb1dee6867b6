//go:build unix

package chaos_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"dht/client"
	"dht/events"
	"dht/nodes/nodetest/hosts"
	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// TestHosts runs each node on its own host, listening on all interfaces and advertising its address.
func TestHosts(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newHosts(t, false)
	c.checkAllNodes("at first")

	c.machines[4].Set(hosts.Link{Loss: 1})
	cl := c.client(0)
	if !eventually(t, startTimeout, func(ctx context.Context) bool {
		list, err := cl.Status(ctx)
		return err == nil && !list[4].Up
	}) {
		t.Error("the host that is cut off is still shown as up")
	}
	c.forEachKey(100, func(key []byte, _ int) error {
		_, err := cl.Put(t.Context(), key, []byte("cut off"))
		return err
	})
	c.machines[4].Set(hosts.Link{})
	c.checkAllNodes("healed")
	c.awaitConvergence(time.Minute)

	c.machines[3].Set(hosts.Link{Delay: 100 * time.Millisecond})
	c.checkAllNodes("slow")
	c.machines[3].Set(hosts.Link{Up: 8_000_000, Down: 8_000_000})
	const size = 100_000
	cost := c.traffic(3, func() {
		c.forEachKey(1, func(key []byte, _ int) error {
			_, err := c.clientTCP(3).Put(t.Context(), key, make([]byte, size))
			return err
		})
	})
	if cost.Received < size {
		t.Errorf("a put of %d bytes through a narrow link is counted as %+v", size, cost)
	}
	c.machines[3].Set(hosts.Link{})

	old := c.move(2)
	c.checkAllNodes("with another address")
	c.stop(2, syscall.SIGTERM)
	c.updateFile(2, old) // the others keep their files
	c.start(2)
	c.awaitReady(2)
	c.checkAllNodes("with the new address in its file")
	c.awaitConvergence(time.Minute)
}

// TestHosts_IPv6 is a smoke test over IPv6.
func TestHosts_IPv6(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	newHosts(t, true).checkAllNodes("by IPv6")
}

// NATS servers that are 200 ms apart and dial each other at the same time connect, and stay connected.
func TestHosts_FarApart(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newHosts(t, false)
	for i, m := range c.machines {
		c.stop(i, syscall.SIGTERM)
		m.Set(hosts.Link{Delay: 100 * time.Millisecond})
	}
	c.startAll(0, nodes)
	joined := func(context.Context) bool {
		for i := range nodes {
			info, err := c.info(i, i)
			if err != nil || slices.ContainsFunc(info.Links, func(l events.Link) bool {
				return l.Path == events.PathRoute && l.State != events.LinkUp
			}) {
				return false
			}
		}
		return true
	}
	if !eventually(t, 15*time.Second, joined) { // without tie-breaking, luck would take about a minute
		t.Fatal("the servers did not all connect to each other")
	}
	for begun := time.Now(); time.Since(begun) < 5*time.Second && pause(t.Context(), pollInterval); {
		if !joined(t.Context()) {
			t.Fatalf("a route was lost %v after all were connected", time.Since(begun))
		}
	}
}

// TestHosts_Chaos injects network and node faults under load. Clients can reach every node that is not cut off.
func TestHosts_Chaos(t *testing.T) {
	t.Parallel()
	runTime := testDuration(t)
	c, l := newHosts(t, false), newLoad(t)
	set := func(link func(int) hosts.Link) {
		for i, m := range c.machines {
			m.Set(link(i))
		}
	}
	l.run(c.endpoints(), c.awaitRecovery, func() []fault {
		set(usualLink)
		defer set(func(int) hosts.Link { return hosts.Link{} })
		return c.disturb(l.begun, runTime)
	})
}

// usualLink returns the link of host i between faults: one host is distant, and one loses packets. All are on side 1 of
// any partition.
func usualLink(i int) hosts.Link {
	return []hosts.Link{{Side: 1}, {Side: 1}, {Side: 1}, {Side: 1, Delay: 200 * time.Millisecond}, {Side: 1, Loss: 0.1}}[i]
}

// linkFault returns a random fault for the link of host i. Two simultaneous faults may put hosts on the same side of a
// partition.
func (c *cluster) linkFault(i int) fault {
	bad := usualLink(i)
	switch rand.IntN(5) {
	case 0:
		bad.Loss = 1
	case 1:
		bad.Loss = 0.1
	case 2:
		bad.Delay = 200 * time.Millisecond
	default:
		bad.Side = 2 + rand.IntN(2)
	}
	return fault{what: fmt.Sprintf("%s has %+v", name(i), bad), begin: func() { c.machines[i].Set(bad) },
		end: func() { c.machines[i].Set(usualLink(i)) }}
}

// newHosts starts five nodes with three copies of each key, each on its own host.
func newHosts(t *testing.T, ipv6 bool) *cluster {
	t.Helper()
	network, err := openNetwork(t, ipv6), error(nil)
	c := &cluster{t: t, program: "dht", dir: t.TempDir(), network: network}
	c.env = []string{"XDG_DATA_HOME=" + filepath.Join(c.dir, "data"), "XDG_STATE_HOME=" + filepath.Join(c.dir, "state"),
		"XDG_CONFIG_HOME=" + filepath.Join(c.dir, "config")} // dht init would link the user's default cluster file
	t.Cleanup(c.killAll)
	for i := range c.machines {
		if c.machines[i], err = network.Add(); err != nil {
			t.Fatal(err)
		}
	}
	c.init()
	c.startAll(0, nodes)
	return c
}

// openNetwork opens a network that is closed when the test ends. If that is unsupported, it skips the test, or
// fails it in .ci/run.
func openNetwork(t *testing.T, ipv6 bool) *hosts.Network {
	t.Helper()
	needs.PrintLogFiles(t)
	network, err := hosts.Open(ipv6, rand.Uint64())
	if errors.Is(err, errors.ErrUnsupported) {
		needs.Missing(t, err)
	} else if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := network.Close(); err != nil {
			t.Error(err)
		}
	})
	return network
}

// traffic returns what crosses the link of node i while f runs.
func (c *cluster) traffic(i int, f func()) hosts.Traffic {
	before := c.machines[i].Traffic()
	f()
	return c.machines[i].Traffic().Since(before)
}

// hostPorts are the ports of a node that has its own host.
var hostPorts = map[kind]uint16{tcp: 7401, route: 6222, bus: 4222, httpAPI: 8401}

// init runs dht init for all hosts, which sets up TLS and users.
func (c *cluster) init() {
	c.t.Helper()
	dir := filepath.Join(c.dir, "chaos")
	args := []string{"init", "chaos", "--folder", dir, "--copies", "3"}
	for i, m := range c.machines {
		args = append(args, fmt.Sprint(name(i), "=", m.Addr()))
		c.files[i] = filepath.Join(dir, "hosts", name(i), "cluster.toml")
	}
	if _, output, err := c.dht(args...); err != nil {
		c.t.Fatal(err, output)
	}
	key := filepath.Join("tls", "ca.key") // the first node renews the certificates
	err := os.Link(filepath.Join(dir, key), filepath.Join(filepath.Dir(c.files[0]), key))
	if err != nil {
		c.t.Fatal(err)
	}
	if c.credentials, err = credentialsOf(dir); err != nil {
		c.t.Fatal(err)
	}
}

// move gives the host of a node another address. The cluster files keep the old one.
func (c *cluster) move(i int) (old string) {
	c.t.Helper()
	old = c.machines[i].Addr().String()
	if err := c.machines[i].Move(); err != nil {
		c.t.Fatal(err)
	}
	return old
}

// updateFile replaces the old address of node i in its own cluster file.
func (c *cluster) updateFile(i int, old string) {
	c.t.Helper()
	text, err := os.ReadFile(c.files[i])
	if err == nil {
		text = bytes.ReplaceAll(text, fmt.Appendf(nil, "%q", old), fmt.Appendf(nil, "%q", c.machines[i].Addr()))
		err = os.WriteFile(c.files[i], text, 0o600)
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

// checkAllNodes checks that every node soon reaches every other, and that a value put through one is read through the
// next.
func (c *cluster) checkAllNodes(when string) {
	c.t.Helper()
	begun, err := time.Now(), error(nil)
	for i := range nodes {
		for j := range nodes {
			if !eventually(c.t, startTimeout, func(context.Context) bool { _, err = c.info(i, j); return err == nil }) {
				c.t.Errorf("%s: %s does not reach %s over TCP: %v", when, name(i), name(j), err)
			}
		}
	}
	reached := time.Since(begun)
	var all []*client.Client
	for i := range nodes {
		all = append(all, c.clientTCP(i), c.client(i))
	}
	c.forEachKey(200, func(key []byte, i int) error {
		if _, err := all[i%len(all)].Put(c.t.Context(), key, []byte(when)); err != nil {
			return err
		}
		r, err := all[(i+1)%len(all)].Get(c.t.Context(), key)
		if err == nil && string(r.Value) != when {
			c.t.Errorf("%s: %s has the wrong value %q", when, key, r.Value)
		}
		return err
	})
	c.t.Logf("%s: all nodes reached each other after %v, and had stored 200 keys after %v", when,
		reached.Round(time.Millisecond), time.Since(begun).Round(time.Millisecond))
}

// info requests the info of node j through node i, over TCP.
func (c *cluster) info(i, j int) (info events.Info, err error) {
	conn, err := c.credentials.dial(c.addr(tcp, i, i))
	if err != nil {
		return info, err
	}
	defer conn.Close()
	answer, err := resp.Once(conn, []byte("DHT"), []byte("NODE"), []byte(name(j)), []byte(events.OpInfo))
	if err != nil {
		return info, err
	}
	return events.DecodeInfo(answer.Text)
}
