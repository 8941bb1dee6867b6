package web_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"testing"

	"github.com/nats-io/nats.go"
	"go.uber.org/goleak"

	"dht/broker"
	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/client/monitor"
	"dht/client/monitor/web"
	"dht/events"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

func TestMain(m *testing.M) {
	needs.Isolate()
	needs.Overlap()
	goleak.VerifyTestMain(m)
}

// cluster is a set of nodes on one bus.
type cluster struct {
	t      *testing.T
	broker *broker.Broker
	nodes  map[string]*host.Node
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	return newClusterOf(t, nodetest.Three(1, 1))
}

func newClusterOf(t *testing.T, clusterMap events.Cluster) *cluster {
	t.Helper()
	b, err := broker.Open(t.Context(), broker.Options{Name: "test", Listen: "127.0.0.1:0"})
	must(t, err)
	t.Cleanup(func() { b.Close() })
	return &cluster{t, b, hosttest.Cluster(t, clusterMap, b.URL())}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stop takes a node off the bus.
func (c *cluster) stop(name string) { hosttest.Close(c.t, c.nodes[name]) }

// page is the web server of the node linux, with an HTTP client for it.
type page struct {
	*web.Server
	http.Client
	t *testing.T
}

func (c *cluster) page(change ...func(*web.Backend)) *page {
	c.t.Helper()
	conn, err := client.Dial(client.Options{NATS: []nats.Option{c.broker.InProcess()}})
	must(c.t, err)
	c.t.Cleanup(conn.Close)
	cl, err := client.Connect(client.Options{Conn: conn, Timeout: needs.Patience, Route: client.RouteBroadcast})
	must(c.t, err)
	c.t.Cleanup(func() { cl.Close() })
	everything, err := monitor.NewFilter(events.NewSubjects(""), "")
	must(c.t, err)
	b := web.Backend{Client: cl, Info: c.nodes["linux"].Info, Ready: func() error { return nil }, NATS: c.broker.Monitor(),
		Watch: func(ctx context.Context, show func(monitor.Line) error) error {
			return monitor.Watch(ctx, conn, everything, 0, show)
		}}
	for _, f := range change {
		f(&b)
	}
	p := listen(c.t)
	must(c.t, p.Serve(b))
	return p
}

// newPage returns the web server of a node in an in-memory cluster without a bus. Such nodes start faster, because they
// need not discover each other.
func newPage(t *testing.T, change ...func(*web.Backend)) *page {
	t.Helper()
	return newPageOf(t, nodetest.Three(1, 1), change...)
}

func newPageOf(t *testing.T, clusterMap events.Cluster, change ...func(*web.Backend)) *page {
	t.Helper()
	c, listeners, peers := nodetest.NewCluster(t, clusterMap), map[string]net.Listener{}, map[string]string{}
	for name := range c.Nodes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		listeners[name], peers[name] = l, l.Addr().String()
	}
	for _, name := range []string{"mac", "android", "linux"} { // linux connects to the others, so it must close first
		s := redistest.New(listeners[name], c.Nodes[name], redistest.Options{Peers: peers})
		s.Serve()
		t.Cleanup(func() { s.Close() })
	}
	cl, err := client.ConnectTCP(t.Context(), peers["linux"], client.Options{Timeout: needs.Patience})
	must(t, err)
	t.Cleanup(func() { cl.Close() })
	b := web.Backend{Client: cl, Info: c.Nodes["linux"].Info, Ready: func() error { return nil }}
	for _, f := range change {
		f(&b)
	}
	p := listen(t)
	must(t, p.Serve(b))
	return p
}

// listen starts a server that has no backend yet.
func listen(t *testing.T) *page {
	t.Helper()
	return listenOn(t, "127.0.0.1:0")
}

func listenOn(t *testing.T, addr string) *page {
	t.Helper()
	s, err := web.Listen(addr, web.Options{Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	p := &page{Server: s, Transport: &http.Transport{}, t: t}
	t.Cleanup(func() {
		s.Close()
		p.CloseIdleConnections()
	})
	return p
}

// result is an HTTP response with its body read.
type result struct {
	status int
	header http.Header
	body   []byte
}

func (g result) json(t *testing.T, v any) {
	t.Helper()
	if err := json.Unmarshal(g.body, v); err != nil {
		t.Fatalf("%v: %s", err, g.body)
	}
}

// code returns the error code in the body.
func (g result) code() events.Code {
	var f web.Failure
	_ = json.Unmarshal(g.body, &f)
	return f.Code
}

// request sends one request. The path is sent unchanged; headers are name and value pairs.
func (p *page) request(method, path string, body []byte, headers ...string) result {
	p.t.Helper()
	raw, query, _ := cut(path)
	unescaped, err := url.PathUnescape(raw)
	must(p.t, err)
	r, err := http.NewRequestWithContext(p.t.Context(), method, p.URL(), bytes.NewReader(body))
	must(p.t, err)
	r.URL.Path, r.URL.RawPath, r.URL.RawQuery = unescaped, raw, query
	for i := 0; i < len(headers); i += 2 {
		if headers[i] == "Host" {
			r.Host = headers[i+1]
		}
		r.Header.Add(headers[i], headers[i+1])
	}
	response, err := p.Do(r)
	must(p.t, err)
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	must(p.t, err)
	return result{response.StatusCode, response.Header, content}
}

func cut(path string) (raw, query string, found bool) {
	u, err := url.Parse(path)
	if err != nil {
		return path, "", false
	}
	return u.EscapedPath(), u.RawQuery, u.RawQuery != ""
}

// escape writes every byte of a key as %XX.
func escape(key string) (text string) {
	for i := range len(key) {
		text += fmt.Sprintf("%%%02X", key[i])
	}
	return text
}
