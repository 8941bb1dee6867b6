package embedded_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"go.uber.org/goleak"

	"dht/broker"
	"dht/client"
	"dht/client/embedded"
	"dht/configs"
	"dht/configs/certs"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

func TestMain(m *testing.M) {
	needs.Isolate()
	goleak.VerifyTestMain(m)
}

// oneNode returns the configuration of a one-node cluster with all listeners.
func oneNode(t *testing.T) *configs.Config {
	return &configs.Config{Name: "app", Nodes: []configs.Node{{Name: "a", Rule: "otherwise", Data: t.TempDir(),
		Bus: needs.Addr(t), TCP: needs.Addr(t), HTTP: needs.Addr(t)}}}
}

// start starts a node, with a context that is canceled afterwards.
func start(t *testing.T, o embedded.Options) *embedded.Node {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	n, err := embedded.Start(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, n) })
	return n
}

func stop(t *testing.T, n *embedded.Node) {
	t.Helper()
	if err := n.Close(); err != nil {
		t.Error(err)
	}
}

func wantCount(t *testing.T, c *client.Client, want int64) {
	t.Helper()
	if sum, _, err := c.Add(t.Context(), []byte("count"), 1); sum != want || err != nil {
		t.Errorf("got %d, %v; want %d", sum, err, want)
	}
}

func TestStart_KeepsDataAcrossRestarts(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	outside, err := broker.Open(t.Context(), broker.Options{Name: "outside", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer outside.Close()
	for name, change := range map[string]func(*configs.Config){
		"embedded NATS": func(c *configs.Config) { c.Prefix = "mine" },
		"external NATS": func(c *configs.Config) { c.NATS, c.Nodes[0].Bus = []string{outside.URL()}, "" },
		"no NATS":       func(c *configs.Config) { c.Nodes[0].Bus = "" },
	} {
		t.Run(name, func(t *testing.T) {
			c := oneNode(t)
			change(c)
			for run := range int64(2) {
				n := start(t, embedded.Options{Config: c})
				wantCount(t, n.Client(), run+1)
				stop(t, n)
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
				_, err := n.Client().Get(ctx, []byte("count"))
				if cancel(); err == nil {
					t.Error("the client works after Close")
				}
			}
			if c.Epoch != 0 || c.File != "" {
				t.Errorf("Start has modified the configuration: %+v", c)
			}
		})
	}
}

func TestStart_TLSAndUsers(t *testing.T) {
	text := setup.ClusterFile("secured", 1, []setup.Host{{Node: "linux", Address: "127.0.0.1"}})
	text = regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllFunc(text, func([]byte) []byte { return []byte(needs.Addr(t)) })
	text = fmt.Appendf(text, "data = '%s'\n", t.TempDir())
	c, err := setup.Create(filepath.Join(t.TempDir(), "secured"), text)
	if err != nil {
		t.Fatal(err)
	}
	wantCount(t, start(t, embedded.Options{File: c.File, Node: "linux"}).Client(), 1)

	files, err := certs.Open(c.TLSFolder(), "")
	if err != nil {
		t.Fatal(err)
	}
	o := client.Options{Servers: c.Servers(), TLS: files.Client(), Timeout: needs.Patience}
	if _, err := client.Connect(o); !errors.Is(err, events.ErrRefused) {
		t.Errorf("a client without a login: %v, want refused", err)
	}
	if o.User, o.Password, err = configs.LoadLogin(c.LoginFile()); err != nil {
		t.Fatal(err)
	}
	admin, err := client.Connect(o)
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	wantCount(t, admin, 2)
}

func TestStart_RejectsBadOptions(t *testing.T) {
	for name, change := range map[string]func(*embedded.Options){
		"neither":           func(o *embedded.Options) { o.Config = nil },
		"both":              func(o *embedded.Options) { o.File = "cluster.toml" },
		"missing file":      func(o *embedded.Options) { o.Config, o.File = nil, filepath.Join(t.TempDir(), "none") },
		"unknown node":      func(o *embedded.Options) { o.Node = "b" },
		"no nodes":          func(o *embedded.Options) { o.Config.Nodes = nil },
		"bad rule":          func(o *embedded.Options) { o.Config.Nodes[0].Rule = "sometimes" },
		"users without TLS": func(o *embedded.Options) { o.Config.Users = "users.toml" },
	} {
		o := embedded.Options{Config: oneNode(t)}
		change(&o)
		if _, err := embedded.Start(t.Context(), o); !errors.Is(err, events.ErrConfig) {
			t.Errorf("%s: %v, want a config error", name, err)
		}
	}
}

// pair is a cluster of two nodes that both store every key.
func pair(t *testing.T) *configs.Config {
	c := &configs.Config{Name: "pair", Copies: 2}
	for _, name := range []string{"a", "b"} {
		c.Nodes = append(c.Nodes, configs.Node{Name: name, Rule: "otherwise", Data: filepath.Join(t.TempDir(), name),
			Bus: needs.Addr(t), Route: needs.Addr(t), TCP: needs.Addr(t)})
	}
	return c
}

func TestStart_GivesUpWithItsContext(t *testing.T) {
	c := pair(t)
	for range 2 { // the first attempt must release its ports and its directory
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		_, err := embedded.Start(ctx, embedded.Options{Config: c, Node: "a"})
		if cancel(); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("without the other node: %v, want DeadlineExceeded", err)
		}
	}
}

func TestStart_SetsAnOlderCopyAside(t *testing.T) {
	needs.Time(t)
	c, other := pair(t), make(chan *embedded.Node)
	go func() {
		n, err := embedded.Start(t.Context(), embedded.Options{Config: c, Node: "b"})
		if err != nil {
			t.Error(err)
		}
		other <- n
	}()
	o, dir, backup := embedded.Options{Config: c, Node: "a"}, c.Nodes[0].Data, t.TempDir()
	a, b := start(t, o), <-other
	defer stop(t, b)
	wantCount(t, a.Client(), 1)
	stop(t, a)
	if err := os.CopyFS(backup, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	a = start(t, o)
	wantCount(t, a.Client(), 2)
	stop(t, a)
	if err := errors.Join(os.RemoveAll(dir), os.Rename(backup, dir)); err != nil {
		t.Fatal(err)
	}
	wantCount(t, start(t, o).Client(), 3)
	if kept, _ := filepath.Glob(dir + ".older-*"); len(kept) != 1 {
		t.Errorf("set aside: %v, want one directory", kept)
	}
}
