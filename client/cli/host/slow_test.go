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

// slowClient connects, and then sends a text, a byte a second.
type slowClient struct {
	dial      func(context.Context, string, string) (net.Conn, error)
	addr, say string
}

func (l secured) slowClients(t testing.TB) []slowClient {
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

// stayConnected connects, and again whenever the node closes the connection, until ctx is done. It calls there after
// the first connection is made, and closed after each has ended.
func (c slowClient) stayConnected(ctx context.Context, there, closed func()) {
	for ctx.Err() == nil {
		if conn, err := c.dial(ctx, "tcp", c.addr); err == nil {
			there()
			there = func() {}
			c.dribble(ctx, conn)
			_ = conn.Close()
			closed()
		}
	}
}

func (c slowClient) dribble(ctx context.Context, conn net.Conn) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	for rest := c.say; ; {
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

// visits are what somebody honest does.
func (l secured) visits(t testing.TB) map[string]func() error {
	t.Helper()
	begin := func() (net.Conn, error) {
		conn, err := tls.Dial("tcp", l.TCPAddr().String(), l.tls)
		if err == nil {
			_, err = resp.Once(conn, []byte("AUTH"), []byte("writer"), []byte("secret"))
		}
		return conn, err
	}
	ask := func(conn net.Conn, words ...string) error {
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
	afresh := func(words ...string) func() error {
		return func() error {
			conn, err := begin()
			if err != nil {
				return err
			}
			defer conn.Close()
			return ask(conn, words...)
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
	conn, err := begin()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return map[string]func() error{
		"GET": func() error { return ask(conn, "GET", "x") }, "GET on a new connection": afresh("GET", "x"),
		"SET": func() error { return ask(conn, "SET", "x", "1") }, "SET on a new connection": afresh("SET", "x", "1"),
		"HTTP": get(true), "HTTP on a new connection": get(false),
	}
}

// crowd opens 1,000 connections that take their time, and come back when they are cut off. cutOff counts how often
// that has happened on the ports that the visits use.
func (l secured) crowd(t testing.TB, cutOff *atomic.Int64) (leave func()) {
	const slow = 1000
	clients := l.slowClients(t)
	ctx, stop := context.WithCancel(t.Context())
	var there, gone sync.WaitGroup
	there.Add(slow)
	for i := range slow {
		c, closed := clients[i%len(clients)], func() { cutOff.Add(1) }
		if strings.HasSuffix(l.NATSAddr(), c.addr) {
			closed = func() {}
		}
		gone.Go(func() { c.stayConnected(ctx, there.Done, closed) })
	}
	there.Wait()
	return func() { stop(); gone.Wait() }
}

// cutOffAfter is when the first slow connections were cut off, and are there again.
const cutOffAfter = 11 * time.Second

// p99s repeats the visits for a while, none of which may fail, and returns the 99th percentile of each.
func p99s(t testing.TB, visits map[string]func() error) map[string]time.Duration {
	if err := visits["SET"](); err != nil {
		t.Fatal(err)
	}
	all := map[string][]time.Duration{}
	for first := time.Now(); time.Since(first) < cutOffAfter; {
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

// TestAccess_SlowConnections: honest clients are served beside the crowd, and need not wait until it is cut off. They
// are also served while it comes back, but its handshakes may then keep a busy machine for seconds.
func TestAccess_SlowConnections(t *testing.T) {
	needs.Speed(t)
	needs.Time(t)
	l := newSecured(t)
	var cutOff atomic.Int64
	defer l.crowd(t, &cutOff)()
	began := time.Now()
	visits := l.visits(t)
	if err := visits["SET"](); err != nil {
		t.Fatal(err)
	}
	for round := 0; time.Since(began) < cutOffAfter; round++ {
		for name, visit := range visits {
			if err := visit(); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		if n := cutOff.Load(); round == 0 && n > 0 {
			t.Errorf("the first visits ended only after %d slow connections were cut off", n)
		}
		<-time.After(100 * time.Millisecond)
	}
}

// BenchmarkSlowConnections reports the 99th percentiles beside the crowd, as multiples of those without it.
func BenchmarkSlowConnections(b *testing.B) {
	l := newSecured(b)
	visits := l.visits(b)
	for b.Loop() {
		alone := p99s(b, visits)
		leave := l.crowd(b, new(atomic.Int64))
		for name, beside := range p99s(b, visits) {
			b.ReportMetric(float64(beside)/float64(alone[name]), strings.ReplaceAll(name, " ", "-")+"/alone")
		}
		leave()
	}
}
