//go:build unix

package accidents_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"dht/client"
	"dht/configs"
	"dht/configs/certs"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// trio is the original design: three nodes with their rules, one copy of each key, and one cluster file. Every key was
// written before last night's backup and again today, except for [deletedKey].
type trio struct {
	t        *testing.T
	home     string
	config   *configs.Config
	admin    client.Options
	nodes    map[string]*process
	newcomer *process // the node that was invited, or nil
}

var trioRules = []string{"md5 % 2 == 0", "sha1 % 3 == 0", "otherwise"} // of linux, mac and android

const (
	longKey    = "photo" // belongs to mac, which reads its value from the disk
	deletedKey = "gone"  // belongs to a healthy node
	backupFile = "night.jsonl.gz"

	lastNight = "last night"
	today     = "today"
)

var trioKeys = func() []string {
	keys := []string{longKey}
	for i := range 150 {
		keys = append(keys, fmt.Sprint("key-", i))
	}
	return keys
}()

func valueOf(key, when string) []byte {
	value := []byte(key + " of " + when)
	if key == longKey {
		return bytes.Repeat(value, 1000)
	}
	return value
}

func newTrio(t *testing.T) *trio {
	c := &trio{t: t, home: t.TempDir(), nodes: map[string]*process{}}
	t.Cleanup(c.printLogs)
	c.configure()
	for _, n := range c.config.Nodes {
		c.start(n.Name)
	}
	c.awaitHealthy()

	c.write(lastNight, deletedKey)
	c.write(lastNight, trioKeys...)
	c.dht("dump", "-o", backupFile).succeed()
	c.write(today, longKey) // first, so that the other keys follow it in the journal
	c.write(today, trioKeys[1:]...)
	c.visit("linux", func(cl *client.Client) {
		_, err := cl.Delete(t.Context(), []byte(deletedKey))
		check(t, err)
	})
	return c
}

// configure runs dht init, and gives the nodes their rules and free ports.
func (c *trio) configure() {
	c.dht("init", "home", "linux=127.0.0.1", "mac=127.0.0.1", "android=127.0.0.1").succeed()
	path := c.path("home/cluster.toml")
	text, err := os.ReadFile(path)
	check(c.t, err)

	port := needs.Ports(c.t, len(trioRules)*len(defaultPorts)) - 1
	text = regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllFunc(text, func([]byte) []byte {
		port++
		return fmt.Append(nil, "127.0.0.1:", port)
	})
	text = copiesPattern.ReplaceAll(text, []byte("copies = 1"))
	for _, rule := range trioRules {
		text = bytes.Replace(text, []byte(`"otherwise"`), fmt.Appendf(nil, "%q", rule), 1)
	}
	check(c.t, os.WriteFile(path, text, 0o600))
	c.config, err = configs.Load(path)
	check(c.t, err)

	files, err := certs.Open(c.path("home/tls"), "")
	check(c.t, err)
	c.admin = client.Options{Cluster: "home", TLS: files.Client(), Timeout: needs.Patience}
	c.admin.User, c.admin.Password, err = configs.LoadLogin(c.path("home/login"))
	check(c.t, err)
}

func (c *trio) path(name string) string { return filepath.Join(c.home, name) }

func (c *trio) dataDir(node string) string { return c.path(".local/share/dht/home/" + node) }

func (c *trio) dht(args ...string) *process {
	c.t.Helper()
	return startProcess(c.t, c.home, 0, args...)
}

func (c *trio) start(node string) { c.nodes[node] = c.dht("node", node) }

func (c *trio) stop(node string) {
	c.nodes[node].signal(syscall.SIGTERM)
	c.nodes[node].wait()
}

func (c *trio) printLogs() {
	if !c.t.Failed() {
		return
	}
	for name, p := range c.nodes {
		c.t.Logf("the log of %s:\n%s", name, p.output())
	}
	if c.newcomer != nil {
		c.t.Logf("the log of the new node:\n%s", c.newcomer.output())
	}
}

// visit calls f with a connection to a node, once that node listens.
func (c *trio) visit(node string, f func(*client.Client)) {
	c.t.Helper()
	n, err := c.config.Node(node)
	check(c.t, err)

	var cl *client.Client
	needs.Eventually(c.t, func() (err error) {
		if c.nodes[node].hasExited() {
			c.t.Fatalf("%s has exited", node)
		}
		cl, err = client.ConnectTCP(c.t.Context(), n.TCP, c.admin)
		return err
	})
	defer cl.Close()
	f(cl)
}

func (c *trio) write(when string, keys ...string) {
	items := func(yield func(client.Item, error) bool) {
		for _, key := range keys {
			if !yield(client.Item{Key: []byte(key), Value: valueOf(key, when)}, nil) {
				return
			}
		}
	}
	c.visit("linux", func(cl *client.Client) {
		_, err := cl.Load(c.t.Context(), items, func() {})
		check(c.t, err)
	})
}

// read returns the keys that a get finds through a node. No other key may be reported as absent.
func (c *trio) read(via string) map[string]client.Result {
	c.t.Helper()
	keys := [][]byte{[]byte(deletedKey)}
	for _, key := range trioKeys {
		keys = append(keys, []byte(key))
	}

	found := map[string]client.Result{}
	c.visit(via, func(cl *client.Client) {
		for i, r := range cl.GetMany(c.t.Context(), keys) {
			key := string(keys[i])
			if r.Err == nil {
				found[key] = r.Result
			} else if errors.Is(r.Err, events.ErrNotFound) && key != deletedKey {
				c.t.Fatalf("%s is reported as absent through %s", key, via)
			}
		}
	})
	return found
}

func (c *trio) awaitKeys(n int) {
	c.t.Helper()
	needs.Until(c.t, fmt.Sprint(n, " keys are served"), func() bool { return len(c.read("android")) == n })
}

// awaitHealthy waits until each node has met all others, and all are ready.
func (c *trio) awaitHealthy() {
	c.t.Helper()
	c.visit("linux", func(cl *client.Client) {
		needs.Eventually(c.t, func() error {
			nodes, err := cl.Status(c.t.Context())
			for _, n := range nodes {
				if !n.Up || n.Info.Unready != "" || len(n.Info.Down) > 0 {
					return fmt.Errorf("%s: up: %t, unready: %q, down: %v", n.Name, n.Up, n.Info.Unready, n.Info.Down)
				}
			}
			return err
		})
	})
}

// unreadable returns an error unless the keys of want can be read through a node. Any other key that is found
// must have today's value.
func (c *trio) unreadable(via string, want map[string]client.Result) error {
	found := c.read(via)
	for key, r := range found {
		value := valueOf(key, today)
		if before, ok := want[key]; ok {
			value = before.Value
		}
		if !bytes.Equal(r.Value, value) {
			c.t.Fatalf("%s has the value %.20q through %s", key, r.Value, via)
		}
	}

	lost := 0
	for key := range want {
		if _, ok := found[key]; !ok {
			lost++
		}
	}
	if lost > 0 {
		return fmt.Errorf("%d of %d keys can no longer be read through %s", lost, len(want), via)
	}
	return nil
}

// checkReadable checks that every running node serves the keys of want.
func (c *trio) checkReadable(want map[string]client.Result) {
	for name, p := range c.nodes {
		if !p.hasExited() {
			check(c.t, c.unreadable(name, want))
		}
	}
}

// checkDump checks that a dump has the keys that a get returns before and after it. Keys may still be moving.
func (c *trio) checkDump() {
	before := c.read("android")
	dump := c.dht("dump")
	dump.wait()
	after := c.read("android")

	dumped := map[string]string{}
	for line := range strings.Lines(dump.output()) {
		var item struct{ Key, Value string }
		if json.Unmarshal([]byte(line), &item) == nil { // other lines are messages
			dumped[item.Key] = item.Value
		}
	}
	for key, r := range before {
		if _, stays := after[key]; stays && dumped[key] != string(r.Value) {
			c.t.Fatalf("the dump has %.20q for %s, but a get returns %.20q", dumped[key], key, r.Value)
		}
	}
}

func (c *trio) status() string {
	p := c.dht("status")
	p.wait()
	return p.output()
}

func (c *trio) checkStatus() {
	status := c.status()
	promisesAll := strings.Contains(status, "All keys are available") || strings.Contains(status, "All keys can be read")
	if n := len(c.read("android")); promisesAll && n < len(trioKeys) {
		c.t.Errorf("only %d of %d keys can be read, but dht status says:\n%s", n, len(trioKeys), status)
	}
}

// restartHealthy restarts linux and android, and waits until they serve the keys of want.
func (c *trio) restartHealthy(want map[string]client.Result) {
	healthy := []string{"linux", "android"}
	for _, name := range healthy {
		c.stop(name)
		c.start(name)
	}
	for _, name := range healthy {
		needs.Eventually(c.t, func() error { return c.unreadable(name, want) })
	}
}
