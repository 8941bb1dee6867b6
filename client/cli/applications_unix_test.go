//go:build unix

package cli_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/configs"
	clustersetup "dht/configs/setup"
	"dht/nodes/access"
	"dht/nodes/nodetest/needs"
)

// startSecured starts nodes with TLS and users, each with a copy of every key. redis is the --redis of the first.
func startSecured(t *testing.T, redis string, names ...string) (*workspace, *configs.Config, *hosttest.Fixture) {
	t.Helper()
	var hosts []clustersetup.Host
	for _, name := range names {
		hosts = append(hosts, clustersetup.Host{Node: name, Address: "127.0.0.1"})
	}
	text := clustersetup.ClusterFile("home", len(names), hosts)
	freeAddr := func([]byte) []byte { return []byte(needs.Addr(t)) }
	text = regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllFunc(text, freeAddr)
	w := newWorkspace(t)
	config, err := clustersetup.Create(filepath.Join(w.dir, "home"), text)
	if err != nil {
		t.Fatal(err)
	}
	w.env = append(w.env, "DHT_CONFIG="+config.File)
	var options []host.Options
	for _, n := range config.Nodes {
		n.Data = t.TempDir()
		options = append(options, host.Options{Config: config, Node: n})
	}
	options[0].Redis = redis
	nodes := hosttest.New(t)
	nodes.Start(options...)
	nodes.AwaitFilled()
	return w, config, nodes
}

// awaitReply repeats a command until the output of redis-cli contains want.
func awaitReply(t *testing.T, url, want string, command ...string) {
	t.Helper()
	needs.Eventually(t, func() error {
		out, _ := exec.Command("redis-cli", append([]string{"-u", url}, command...)...).CombinedOutput()
		if !strings.Contains(string(out), want) {
			return fmt.Errorf("%v: got %q, want %q", command, out, want)
		}
		return nil
	})
}

func TestUsersAdd_SamePasswordKeepsTheHash(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	w, config, _ := startSecured(t, "", "linux")
	hashAfter := func(password string, flags ...string) string {
		cmd := w.command(append([]string{"users", "add", "blog", "--password-stdin"}, flags...)...)
		cmd.Stdin = strings.NewReader(password)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		users, err := configs.LoadUsers(config.UsersFile())
		if err != nil {
			t.Fatal(err)
		}
		return users[slices.IndexFunc(users, func(a access.Account) bool { return a.Name == "blog" })].Hash
	}

	first := hashAfter("the-first-password")
	if hashAfter("the-first-password", "--role", "writer") != first {
		t.Error("the same password got a new hash")
	}
	second := hashAfter("the-second-password")
	if second == first {
		t.Error("another password kept the hash")
	}
	if hashAfter("the-second-password", "--file-only") == second {
		t.Error("--file-only kept a hash, although the nodes may have retired it")
	}
}

func TestTerminal_RedisURL(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	needs.Programs(t, "redis-cli")
	t.Parallel()
	addr := needs.Addr(t)
	w, _, _ := startSecured(t, addr, "linux")
	output := w.terminalOutput("NO_COLOR=1", "users", "add", "app", "--role", "writer")
	url := regexp.MustCompile(`redis://\S+`).FindString(output)
	if !strings.HasSuffix(url, addr) {
		t.Fatalf("no URL with %s in %q", addr, output)
	}
	awaitReply(t, url, "OK", "SET", "a", "1")

	output = w.terminalOutput("NO_COLOR=1", "users", "add", "cache", "--role", "writer", "--keys", "redis-db2/",
		"--keys", "news")
	url = regexp.MustCompile(`redis://\S+`).FindString(output)
	if !strings.HasSuffix(url, addr+"/2") {
		t.Fatalf("no URL of database 2 in %q", output)
	}
	awaitReply(t, url, "OK", "SET", "a", "1")
	awaitReply(t, url, "0", "PUBLISH", "news", "hello")

	output = w.terminalOutput("NO_COLOR=1", "users", "add", "wiki", "--app", "--keys", "redis-db2/")
	url = regexp.MustCompile(`redis://\S+`).FindString(output)
	if !strings.HasSuffix(url, addr) {
		t.Fatalf("no URL without a database in %q", output)
	}
	awaitReply(t, url, "OK", "SET", "a", "1", "NX")
}

func TestDeploy_HAProxy(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	needs.Programs(t, "haproxy", "redis-cli")
	t.Parallel()
	w, config, nodes := startSecured(t, "", "linux", "mac", "pi")
	password := strings.TrimSpace(w.dht("users", "add", "app", "--role", "writer", "-q"))
	addr, logFile := startHAProxy(t, config)
	url := "redis://app:" + password + "@" + addr
	awaitReply(t, url, "OK", "SET", "session", "alice")

	nodes.Stop("linux")
	awaitReply(t, url, "alice", "GET", "session")

	earlier := len(contents(t, logFile))
	nodes.Stop("mac")
	needs.Until(t, "HAProxy keeps a node that has no quorum", func() bool {
		return strings.Contains(contents(t, logFile)[earlier:], "dht/pi is DOWN")
	})
	awaitReply(t, url, "PONG", "PING") // with no healthy node, a running one is used
}

// startHAProxy runs the example, changing only its addresses and the path of the CA.
func startHAProxy(t *testing.T, config *configs.Config) (addr, logFile string) {
	t.Helper()
	addr = needs.Addr(t)
	changes := map[string]string{
		"127.0.0.1:6379":          addr,
		"/etc/haproxy/dht-ca.pem": filepath.Join(config.TLSFolder(), "ca.pem"),
	}
	for i, n := range config.Nodes {
		_, port, _ := net.SplitHostPort(n.HTTP)
		changes[fmt.Sprintf("10.0.0.%d:7401 port 8401", 5+i)] = n.TCP + " port " + port
	}
	text := contents(t, repository(t, "configs/deploy/haproxy.cfg"))
	for from, to := range changes {
		if !strings.Contains(text, from) {
			t.Fatalf("the example lacks %q", from)
		}
		text = strings.ReplaceAll(text, from, to)
	}
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	needs.PrintLogFiles(t)
	log := needs.LogFile(t, "haproxy")
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), "haproxy", "-f", file)
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	return addr, log.Name()
}
