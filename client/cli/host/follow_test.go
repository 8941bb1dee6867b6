package host_test

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/host/hosttest"
	"dht/client/dhttest"
	"dht/client/gateway"
	"dht/events"
	"dht/nodes/access"
	"dht/nodes/nodetest/needs"
)

var oneNode = events.Cluster{Name: "one", Epoch: 1, Copies: 1, Nodes: []events.Member{{Name: "n", Rule: "otherwise"}}}

func (f *follower) message() *nats.Msg {
	f.t.Helper()
	m, err := f.inbox.NextMsg(needs.Patience)
	if err != nil {
		f.t.Fatal(err)
	}
	return m
}

// inProcessServerWith starts a NATS server without sockets, and returns the option that connects to it.
func inProcessServerWith(t *testing.T, config string) nats.Option {
	t.Helper()
	o := &server.Options{}
	if err := o.ProcessConfigString(config); err != nil {
		t.Fatal(err)
	}
	o.DontListen = true
	o.NoSigs = true
	o.NoSystemAccount = true

	s, err := server.NewServer(o)
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(s.Shutdown)
	return nats.InProcessServer(s)
}

func TestGateway_ReplacesUnansweredStreamsAcrossAccounts(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	needs.VirtualTime(t, replaceUnansweredStreams)
}

func replaceUnansweredStreams(t *testing.T) {
	guide, err := os.ReadFile("../../../docs/guides/nats-servers.md")
	if err != nil {
		t.Fatal(err)
	}
	_, accounts, _ := strings.Cut(string(guide), "accounts {")
	accounts, _, _ = strings.Cut(accounts, "```")
	inProcess := inProcessServerWith(t, "accounts {"+accounts)
	hosttest.Cluster(t, oneNode, "nats://127.0.0.1:1", inProcess, nats.UserInfo("nodes", "secret"))
	conn, err := nats.Connect("", inProcess, nats.UserInfo("app", "secret"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	p := plainClient{t: t, conn: conn}

	// The oldest stream is answered.
	seen := make(chan *nats.Msg, 1000)
	inbox := p.conn.NewInbox()
	if _, err := p.conn.Subscribe(inbox, func(m *nats.Msg) {
		_ = m.Respond(nil) // only heartbeats can be answered
		seen <- m
	}); err != nil {
		t.Fatal(err)
	}
	if err := p.conn.PublishRequest("dht.any.follow", inbox, nil); err != nil {
		t.Fatal(err)
	}
	<-seen

	unanswered := p.follow("dht.any.follow", "")
	for range 98 {
		p.follow("dht.any.follow", "").want("current")
	}
	for n := 0; ; n++ {
		m := unanswered.message()
		isHeartbeat := bytes.Contains(m.Data, []byte("heartbeat"))
		if m.Reply != "" && (!isHeartbeat || n > 11) {
			t.Fatalf("%s has a reply subject", m.Data)
		}
		if isHeartbeat && m.Reply == "" {
			break
		}
	}

	p.follow("dht.any.follow", "").want("current")
	for range 100 {
		if m := unanswered.message(); m.Header != nil {
			if !bytes.Contains(m.Data, []byte(`"code":"unreachable"`)) {
				t.Errorf("the replaced stream ends with %s", m.Data)
			}
			return
		}
		for len(seen) > 0 {
			if m := <-seen; m.Header != nil {
				t.Fatalf("the answered stream ends with %s", m.Data)
			}
		}
	}
	t.Error("the unanswered stream goes on")
}

func TestGateway_OmitsValuesAboveMaxPayload(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	url := serverWith(t, "max_payload: 16384")
	config := hosttest.Config(oneNode, url, t.TempDir())
	config.Nodes[0].TCP = "127.0.0.1:0"
	nodes, err := hosttest.Start(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { hosttest.Close(t, nodes["n"]) })
	direct, err := client.ConnectTCP(t.Context(), nodes["n"].TCPAddr().String(), client.Options{Timeout: needs.Patience})
	if err != nil {
		t.Fatal(err)
	}
	defer direct.Close()

	p := newPlainClient(t, client.Options{Servers: []string{url}})
	wantOmitted := func(f *follower) {
		t.Helper()
		m := f.message()
		for f.seq++; bytes.Contains(m.Data, []byte("heartbeat")); f.seq++ {
			m = f.message()
		}
		if !bytes.HasSuffix(m.Data, []byte(`"omitted":true}`+"\n")) {
			t.Fatalf("got %.200s", m.Data)
		}
	}
	for _, request := range []string{`{"key":"k"}`, `{"prefix":"k"}`} {
		putAll(t, direct, map[string]string{"k": strings.Repeat("v", 50_000)})
		f := p.follow("dht.any.follow", request)
		wantOmitted(f)
		f.want("current")

		putAll(t, direct, map[string]string{"k": strings.Repeat("v", 16_380)})
		wantOmitted(f)
		fits := strings.Repeat("v", 15_000)
		putAll(t, direct, map[string]string{"k": fits})
		f.want("put k " + fits)
	}
}

func TestGateway_NullKey(t *testing.T) {
	t.Parallel()
	p := plainClientOf(t, dhttest.NewCluster(t, 1).Nodes[0])
	p.follow("dht.any.follow", `{"key":null}`).want("400")
	p.follow("dht.any.follow", `{"key64": null}`).want("400")
	p.follow("dht.any.follow", `{"key":null,"prefix":"a"}`).want("current")
}

// The memory suffices for twelve streams of one key, but not for one of the keys that begin with it.
func TestGateway_LimitOnMemory(t *testing.T) {
	t.Parallel()
	cluster := dhttest.NewCluster(t, 1)
	values := map[string]string{"user": "v"}
	for i := range 100 {
		values[fmt.Sprint("user:", i, strings.Repeat("k", 500))] = "v"
	}
	putAll(t, clientOf(t, cluster), values)

	g := gateway.New(gateway.Options{
		Node:    "n",
		Memory:  64 << 10,
		Timeout: needs.Patience,
		Dial:    func() (*nats.Conn, error) { return nats.Connect(cluster.Nodes[0].NATS) },
	})
	defer g.Close()
	p := plainClientOf(t, cluster.Nodes[0])
	if _, err := p.conn.Subscribe("small", func(m *nats.Msg) {
		if err := g.Follow(m, func() (*access.User, error) { return nil, nil }); err != nil {
			t.Error(err)
		}
	}); err != nil {
		t.Fatal(err)
	}

	f := p.follow("small", `{"prefix":"user"}`)
	m := f.message()
	for m.Header == nil && !bytes.Contains(m.Data, []byte(`"current"`)) {
		m = f.message()
	}
	if !bytes.Contains(m.Data, []byte(`"code":"busy"`)) || !bytes.Contains(m.Data, []byte("memory")) {
		t.Errorf("the stream of all keys got %s", m.Data)
	}
	for range 12 {
		p.follow("small", `{"key":"user"}`).want("put user v", "current")
	}
}
