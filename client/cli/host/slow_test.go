package host_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// slowClient connects and then sends its text at one byte per second.
type slowClient struct {
	dial       func(context.Context, string, string) (net.Conn, error)
	addr, text string
}

func (l securedNode) slowClients(t testing.TB) []slowClient {
	t.Helper()
	page, errPage := url.Parse(l.PageURL())
	bus, errBus := url.Parse(l.NATSAddr())
	if err := errors.Join(errPage, errBus); err != nil {
		t.Fatal(err)
	}
	plain, secure := new(net.Dialer).DialContext, (&tls.Dialer{Config: l.tls}).DialContext
	tcp := l.TCPAddr().String()
	return []slowClient{
		{plain, tcp, "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 and no more of the handshake"},
		{secure, tcp, ""},
		{secure, tcp, "*3\r\n$4\r\nAUTH\r\n$6\r\nreader\r\n$6\r\nsecret\r\n"},
		{secure, page.Host, "GET /v1/status HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic"},
		{plain, bus.Host, ""},
	}
}

// stayConnected reconnects whenever the node closes the connection, until ctx is done. It calls connected after the
// first connection is made, and closed after each one ends.
func (c slowClient) stayConnected(ctx context.Context, connected, closed func()) {
	for ctx.Err() == nil {
		if conn, err := c.dial(ctx, "tcp", c.addr); err == nil {
			connected()
			connected = func() {}
			c.trickle(ctx, conn)
			_ = conn.Close()
			closed()
		}
	}
}

func (c slowClient) trickle(ctx context.Context, conn net.Conn) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	for rest := c.text; ; {
		_ = conn.SetReadDeadline(time.Now().Add(time.Second))
		switch _, err := conn.Read(make([]byte, 64)); {
		case err == nil:
			continue
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return
		case rest == "":
			continue
		}
		if _, err := io.WriteString(conn, rest[:1]); err != nil {
			return
		}
		rest = rest[1:]
	}
}

// visits returns the requests of a well-behaved client.
func (l securedNode) visits(t testing.TB) map[string]func() error {
	t.Helper()
	login := func() (net.Conn, error) {
		conn, err := tls.Dial("tcp", l.TCPAddr().String(), l.tls)
		if err == nil {
			_, err = resp.Once(conn, []byte("AUTH"), []byte("writer"), []byte("secret"))
		}
		return conn, err
	}
	send := func(conn net.Conn, words ...string) error {
		var args [][]byte
		for _, word := range words {
			args = append(args, []byte(word))
		}
		reply, err := resp.Once(conn, args...)
		if err == nil && reply.Kind == '-' {
			err = errors.New(string(reply.Text))
		}
		return err
	}
	onNewConn := func(words ...string) func() error {
		return func() error {
			conn, err := login()
			if err != nil {
				return err
			}
			defer conn.Close()
			return send(conn, words...)
		}
	}
	get := func(reuse bool) func() error {
		browser := &http.Client{Transport: &http.Transport{TLSClientConfig: l.tls, DisableKeepAlives: !reuse}}
		t.Cleanup(browser.CloseIdleConnections)
		return func() error {
			r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, l.PageURL()+"v1/keys/x", nil)
			if err != nil {
				return err
			}
			r.SetBasicAuth("writer", "secret")
			answer, err := browser.Do(r)
			if err != nil {
				return err
			}
			defer answer.Body.Close()
			if _, err = io.Copy(io.Discard, answer.Body); err == nil && answer.StatusCode != http.StatusOK {
				err = errors.New(answer.Status)
			}
			return err
		}
	}
	conn, err := login()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return map[string]func() error{
		"GET": func() error { return send(conn, "GET", "x") }, "GET on a new connection": onNewConn("GET", "x"),
		"SET": func() error { return send(conn, "SET", "x", "1") }, "SET on a new connection": onNewConn("SET", "x", "1"),
		"HTTP": get(true), "HTTP on a new connection": get(false),
	}
}

// openSlowConns opens 1,000 slow connections, which reconnect when they are dropped. dropped counts the drops on the
// ports that the visits use.
func (l securedNode) openSlowConns(t testing.TB, dropped *atomic.Int64) (closeAll func()) {
	const slow = 1000
	clients := l.slowClients(t)
	ctx, stop := context.WithCancel(t.Context())
	var connected, stopped sync.WaitGroup
	connected.Add(slow)
	for i := range slow {
		c, closed := clients[i%len(clients)], func() { dropped.Add(1) }
		if strings.HasSuffix(l.NATSAddr(), c.addr) {
			closed = func() {}
		}
		stopped.Go(func() { c.stayConnected(ctx, connected.Done, closed) })
	}
	connected.Wait()
	return func() { stop(); stopped.Wait() }
}

// droppedAfter is the time by which the first slow connections have been dropped and have reconnected.
const droppedAfter = 11 * time.Second

// p99s repeats the visits for a while, none of which may fail, and returns the 99th percentile of each.
func p99s(t testing.TB, visits map[string]func() error) map[string]time.Duration {
	if err := visits["SET"](); err != nil {
		t.Fatal(err)
	}
	all := map[string][]time.Duration{}
	for first := time.Now(); time.Since(first) < droppedAfter; {
		for name, visit := range visits {
			began := time.Now()
			if err := visit(); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			all[name] = append(all[name], time.Since(began))
		}
	}
	p99 := map[string]time.Duration{}
	for name, each := range all {
		slices.Sort(each)
		p99[name] = each[len(each)*99/100]
	}
	return p99
}

// TestAccess_SlowConnections checks that well-behaved clients are served without waiting for slow connections to be
// dropped. They are also served while those reconnect, although the handshakes may take seconds on a busy machine.
func TestAccess_SlowConnections(t *testing.T) {
	needs.Speed(t)
	needs.Time(t)
	l := newSecured(t)
	var dropped atomic.Int64
	defer l.openSlowConns(t, &dropped)()
	began := time.Now()
	visits := l.visits(t)
	if err := visits["SET"](); err != nil {
		t.Fatal(err)
	}
	for round := 0; time.Since(began) < droppedAfter; round++ {
		for name, visit := range visits {
			if err := visit(); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		if n := dropped.Load(); round == 0 && n > 0 {
			t.Errorf("the first visits completed only after %d slow connections were dropped", n)
		}
		<-time.After(100 * time.Millisecond)
	}
}

// BenchmarkSlowConnections reports the p99 latencies with slow connections, as multiples of those without.
func BenchmarkSlowConnections(b *testing.B) {
	l := newSecured(b)
	visits := l.visits(b)
	for b.Loop() {
		alone := p99s(b, visits)
		closeAll := l.openSlowConns(b, new(atomic.Int64))
		for name, loaded := range p99s(b, visits) {
			b.ReportMetric(float64(loaded)/float64(alone[name]), strings.ReplaceAll(name, " ", "-")+"/alone")
		}
		closeAll()
	}
}
