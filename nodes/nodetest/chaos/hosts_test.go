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

// TestHosts runs nodes on hosts of their own, which listen everywhere and say where others dial them.
func TestHosts(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newHosts(t, false)
	c.useAll("at first")

	c.machines[4].Set(hosts.Link{Loss: 1})
	cl := c.client(0)
	if !eventually(t, startsWithin, func(ctx context.Context) bool {
		list, err := cl.Status(ctx)
		return err == nil && !list[4].Up
	}) {
		t.Error("nobody notices that a host is cut off")
	}
	c.each(100, func(key []byte, _ int) error { _, err := cl.Put(t.Context(), key, []byte("cut off")); return err })
	c.machines[4].Set(hosts.Link{})
	c.useAll("healed")
	c.awaitAlike(time.Minute)

	c.machines[3].Set(hosts.Link{Delay: 100 * time.Millisecond})
	c.useAll("slow")
	c.machines[3].Set(hosts.Link{Up: 8_000_000, Down: 8_000_000})
	const size = 100_000
	cost := c.traffic(3, func() {
		c.each(1, func(key []byte, _ int) error {
			_, err := c.clientTCP(3).Put(t.Context(), key, make([]byte, size))
			return err
		})
	})
	if cost.Received < size {
		t.Errorf("a put of %d bytes through a narrow link is counted as %+v", size, cost)
	}
	c.machines[3].Set(hosts.Link{})

	old := c.move(2)
	c.useAll("with another address")
	c.end(2, syscall.SIGTERM)
	c.note(2, old) // the others keep their files
	c.start(2)
	c.awaitReady(2)
	c.useAll("by a file that says so")
	c.awaitAlike(time.Minute)
}

// TestHosts_IPv6 is a short one.
func TestHosts_IPv6(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	newHosts(t, true).useAll("by IPv6")
}

// TestHosts_FarApart: NATS servers join each other that are a fifth of a second apart, and stay joined. They dial each
// other at the same time.
func TestHosts_FarApart(t *testing.T) {
	needs.Time(t)
	t.Parallel()
	c := newHosts(t, false)
	for i, m := range c.machines {
		c.end(i, syscall.SIGTERM)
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
	if !eventually(t, 15*time.Second, joined) { // by chance they would after a minute
		t.Fatal("they do not join each other")
	}
	for begun := time.Now(); time.Since(begun) < 5*time.Second && pause(t.Context(), lookEvery); {
		if !joined(t.Context()) {
			t.Fatalf("%v after they had joined each other they have not", time.Since(begun))
		}
	}
}

// TestHosts_Chaos disturbs the network and the nodes while clients use them. Clients reach all that are not cut off.
func TestHosts_Chaos(t *testing.T) {
	t.Parallel()
	lasting := length(t)
	c, l := newHosts(t, false), newLoad(t)
	set := func(link func(int) hosts.Link) {
		for i, m := range c.machines {
			m.Set(link(i))
		}
	}
	l.run(c.doors(), c.awaitRecovery, func() []fault {
		set(usualLink)
		defer set(func(int) hosts.Link { return hosts.Link{} })
		return c.disturb(l.begun, lasting)
	})
}

// usualLink is that of a host while nothing happens to it: one is far away, one loses packets. All are on one side of
// what may become a partition.
func usualLink(i int) hosts.Link {
	return []hosts.Link{{Side: 1}, {Side: 1}, {Side: 1}, {Side: 1, Delay: 200 * time.Millisecond}, {Side: 1, Loss: 0.1}}[i]
}

// spoil draws what happens to the link of a host. Two of one time may be on one side of a partition.
func (c *cluster) spoil(i int) fault {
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

// newHosts starts five nodes with three copies of each key, each on a host of its own.
func newHosts(t *testing.T, ipv6 bool) *cluster {
	t.Helper()
	network, err := openNetwork(t, ipv6), error(nil)
	c := &cluster{t: t, program: "dht", folder: t.TempDir(), network: network}
	c.env = []string{"XDG_DATA_HOME=" + filepath.Join(c.folder, "data")}
	t.Cleanup(c.endAll)
	for i := range c.machines {
		if c.machines[i], err = network.Add(); err != nil {
			t.Fatal(err)
		}
	}
	c.init()
	c.startAll(0, nodes)
	return c
}

// openNetwork makes one that ends with the test, where that can be made.
func openNetwork(t *testing.T, ipv6 bool) *hosts.Network {
	t.Helper()
	needs.PrintLogFiles(t)
	network, err := hosts.Open(ipv6, rand.Uint64())
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip(err)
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

// hostPorts are those of every node on a host of its own.
var hostPorts = map[kind]uint16{tcp: 7401, route: 6222, bus: 4222, page: 8401}

// init has the files of all hosts written, by which they speak TLS, and ask who a client is.
func (c *cluster) init() {
	c.t.Helper()
	folder := filepath.Join(c.folder, "chaos")
	args := []string{"init", "chaos", "--folder", folder, "--copies", "3"}
	for i, m := range c.machines {
		args = append(args, fmt.Sprint(name(i), "=", m.Addr()))
		c.files[i] = filepath.Join(folder, "hosts", name(i), "cluster.toml")
	}
	if _, said, err := c.dht(args...); err != nil {
		c.t.Fatal(err, said)
	}
	key := filepath.Join("tls", "ca.key") // the first node renews the certificates
	err := os.Link(filepath.Join(folder, key), filepath.Join(filepath.Dir(c.files[0]), key))
	if err != nil {
		c.t.Fatal(err)
	}
	if c.credentials, err = credentialsOf(folder); err != nil {
		c.t.Fatal(err)
	}
}

// move gives the host of a node another address. The cluster files still say the old one.
func (c *cluster) move(i int) (old string) {
	c.t.Helper()
	old = c.machines[i].Addr().String()
	if err := c.machines[i].Move(); err != nil {
		c.t.Fatal(err)
	}
	return old
}

// note writes the address of a node's host into its own cluster file, in the place of the old one.
func (c *cluster) note(i int, old string) {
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

// useAll wants that soon each node reaches each other one, and that what is put at one is read at the next.
func (c *cluster) useAll(when string) {
	c.t.Helper()
	begun, err := time.Now(), error(nil)
	for i := range nodes {
		for j := range nodes {
			if !eventually(c.t, startsWithin, func(context.Context) bool { _, err = c.info(i, j); return err == nil }) {
				c.t.Errorf("%s: %s does not reach %s over TCP: %v", when, name(i), name(j), err)
			}
		}
	}
	reached := time.Since(begun)
	var all []*client.Client
	for i := range nodes {
		all = append(all, c.clientTCP(i), c.client(i))
	}
	c.each(200, func(key []byte, i int) error {
		if _, err := all[i%len(all)].Put(c.t.Context(), key, []byte(when)); err != nil {
			return err
		}
		r, err := all[(i+1)%len(all)].Get(c.t.Context(), key)
		if err == nil && string(r.Value) != when {
			c.t.Errorf("%s: %s is %q", when, key, r.Value)
		}
		return err
	})
	c.t.Logf("%s: all nodes reached each other after %v, and had taken 200 keys after %v", when,
		reached.Round(time.Millisecond), time.Since(begun).Round(time.Millisecond))
}

// info is what node i says that node j says of itself: they speak over TCP.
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
