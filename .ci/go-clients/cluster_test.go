// Package goclients tests go-redis and rueidis against node processes. The program is DHT_BINARY if that is set, and is
// otherwise built from this repository.
package goclients

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
)

// binary is the program under test.
var binary = os.Getenv("DHT_BINARY")

func TestMain(m *testing.M) {
	needs.Isolate()
	status, err := testMain(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

func testMain(m *testing.M) (status int, err error) {
	if binary != "" {
		return m.Run(), nil
	}
	dir, err := os.MkdirTemp("", "dht-go-clients-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "dht")
	build := exec.Command("go", "run", "-C", "../..", "-exec", "cp -t "+dir, ".") // go run caches the program
	if out, err := build.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("build dht: %w\n%s", err, out)
	}
	return m.Run(), nil
}

// rules place the key l1 on linux, m1 on mac and a1 on android.
var rules = []struct{ node, rule string }{{"linux", `prefix "l"`}, {"mac", `prefix "m"`}, {"android", "otherwise"}}

// nodes is a cluster of three node processes that run until the test ends.
type nodes struct {
	addresses map[string]string
	stops     map[string]func()
}

func (n *nodes) addr(node string) string { return n.addresses[node] }

// stop stops a node and waits until it has exited.
func (n *nodes) stop(node string) { n.stops[node]() }

func start(tb testing.TB) *nodes {
	tb.Helper()
	anyPort := map[string]string{}
	for _, r := range rules {
		anyPort[r.node] = "127.0.0.1:0"
	}
	return startOn(tb, anyPort, nil, "--no-bus")
}

// startWithBus starts nodes that are connected by the bus, which carries invalidations.
func startWithBus(tb testing.TB) *nodes {
	tb.Helper()
	return startOn(tb, freeAddresses(tb), freeAddresses(tb))
}

func startOn(tb testing.TB, buses, routes map[string]string, flags ...string) *nodes {
	tb.Helper()
	dir := tb.TempDir()
	n := &nodes{freeAddresses(tb), map[string]func(){}}
	file := filepath.Join(dir, "three.toml")
	httpAddrs := freeAddresses(tb)
	text := "name = \"three\"\nepoch = 1\n"
	for _, r := range rules {
		text += fmt.Sprintf("[[node]]\nname = %q\nrule = '%s'\ntcp = %q\nbus = %q\nroute = %q\nhttp = %q\ndata = %q\n",
			r.node, r.rule, n.addr(r.node), buses[r.node], routes[r.node], httpAddrs[r.node], r.node)
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		tb.Fatal(err)
	}
	for _, r := range rules {
		n.stops[r.node] = run(tb, exec.Command(binary, append([]string{"-c", file, "node", r.node}, flags...)...))
	}
	for _, r := range rules {
		awaitReady(tb, httpAddrs[r.node])
	}
	return n
}

// awaitReady returns when the node with the given HTTP address is ready.
func awaitReady(tb testing.TB, addr string) {
	tb.Helper()
	deadline := time.Now().Add(time.Minute)
	for tick := time.Tick(20 * time.Millisecond); time.Now().Before(deadline); <-tick {
		if r, err := http.Get("http://" + addr + "/readyz"); err == nil && r.Body.Close() == nil && r.StatusCode == 200 {
			return
		}
	}
	tb.Fatalf("the node at %s is not ready", addr)
}

// run starts a command and returns an idempotent function that stops it.
func run(tb testing.TB, cmd *exec.Cmd) (stop func()) {
	tb.Helper()
	var log strings.Builder
	cmd.Stderr = &log
	if err := cmd.Start(); err != nil {
		tb.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
	})
	tb.Cleanup(func() {
		if stop(); tb.Failed() {
			tb.Logf("%s:\n%s", strings.Join(cmd.Args, " "), log.String())
		}
	})
	return stop
}

// freeAddresses returns an unused address for each node.
func freeAddresses(tb testing.TB) map[string]string {
	tb.Helper()
	addresses := map[string]string{}
	for _, r := range rules {
		addresses[r.node] = needs.Addr(tb)
	}
	return addresses
}
