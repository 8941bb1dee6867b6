package web_test

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dht/events"
	"dht/nodes/nodetest/needs"
)

// flood opens more connections than the server allows, sends text on each, and leaves them open.
func (p *page) flood(text string) (conns []net.Conn) {
	p.t.Helper()
	for range 1100 {
		conn, err := net.Dial("tcp", p.addr())
		must(p.t, err)
		p.t.Cleanup(func() { conn.Close() })
		_, _ = io.WriteString(conn, text) // some are closed by now
		conns = append(conns, conn)
	}
	return conns
}

// wantOK requests each path on a new connection, as a supervisor does, and expects 200.
func (p *page) wantOK(paths ...string) {
	p.t.Helper()
	for _, path := range paths {
		conn, err := net.Dial("tcp", p.addr())
		must(p.t, err)
		must(p.t, conn.SetDeadline(time.Now().Add(needs.Patience)))
		fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: localhost\r\n\r\n", path)
		line, err := bufio.NewReader(conn).ReadString('\n')
		if !strings.Contains(line, " 200 ") {
			p.t.Errorf("%s: %q, %v; want 200", path, line, err)
		}
		conn.Close()
	}
}

// Health checks, and most other requests, are answered whatever a flood of connections does.
func TestServer_ConnectionFlood(t *testing.T) {
	needs.Time(t)
	needs.Speed(t)
	for name, text := range map[string]string{
		"sends nothing":                     "",
		"begins a request":                  "GET /v1/keys/lamp HTTP/1.1\r\nHost:",
		"idles after a request":             "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n",
		"sends no value":                    "PUT /v1/keys/lamp HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n",
		"sends part of a value":             "PUT /v1/keys/lamp HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\nabc",
		"sends a bad body":                  "DELETE /v1/keys/lamp HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n",
		"sends an unfinished chunked value": "PUT /v1/keys/lamp HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			p := newCluster(t).page()
			p.request("PUT", "/v1/keys/lamp", []byte("on"))
			p.flood(text)
			p.wantOK("/healthz", "/readyz", "/metrics", "/v1/keys/lamp", "/v1/status")
		})
	}
}

// Requests in progress are never evicted, and health and metrics are still answered.
func TestServer_AllConnectionsBusy(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	c := newCluster(t)
	p := c.page()
	events := p.flood("GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n")
	served := 0
	for _, conn := range events {
		must(t, conn.SetReadDeadline(time.Now().Add(needs.Patience)))
		if line, _ := bufio.NewReader(conn).ReadString('\n'); strings.Contains(line, " 200 ") {
			served++
		}
	}
	if served == 0 || served > 100 {
		t.Errorf("%d event streams were served, want 1 to 100", served)
	}
	p.request("GET", "/v1/keys/mirror", nil)
	c.stop("mac") // requests for its keys now block
	p.flood("GET /v1/keys/mirror HTTP/1.1\r\nHost: localhost\r\n\r\n")
	p.wantOK("/healthz", "/readyz", "/metrics")
}

// Only the connection that has waited longest is evicted.
func TestServer_EvictsOldestConnection(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	p := listen(t)
	conns := p.flood("")
	p.wantOK("/healthz")
	closed := func(conn net.Conn) bool {
		must(t, conn.SetReadDeadline(time.Now().Add(50*time.Millisecond)))
		_, err := conn.Read(make([]byte, 1))
		return err == io.EOF || err != nil && !err.(net.Error).Timeout()
	}
	needs.Until(t, "the oldest connection is still open", func() bool { return closed(conns[0]) })
	if closed(conns[len(conns)-1]) {
		t.Error("the newest connection was closed")
	}
}

// Clients that request large values and never read them do not starve other clients.
func TestKeys_StalledReaders(t *testing.T) {
	needs.Speed(t)
	t.Parallel()
	p := newCluster(t).page()
	large := bytes.Repeat([]byte("v"), events.MaxValue)
	p.request("PUT", "/v1/keys/lamp", large)
	for range 300 {
		conn, err := net.Dial("tcp", p.addr())
		must(t, err)
		defer conn.Close()
		must(t, conn.(*net.TCPConn).SetReadBuffer(4096))
		for range 20 { // more than the socket buffers hold
			fmt.Fprint(conn, "GET /v1/keys/lamp HTTP/1.1\r\nHost: localhost\r\n\r\n")
		}
	}
	p.wantOK("/healthz", "/metrics")
	const limit = 10 * needs.Patience   // the race detector makes large values slow
	if !needs.Poll(limit, func() bool { // each stalled reader is dropped within a second or two
		g := p.request("GET", "/v1/keys/lamp", nil)
		return g.status == http.StatusOK && bytes.Equal(g.body, large)
	}) {
		t.Fatal("the stalled readers still hold all the memory")
	}
}

// A value that arrives too slowly times out, even if bytes keep trickling in.
func TestKeys_SlowValue(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	p := newCluster(t).page()
	conn, err := net.Dial("tcp", p.addr())
	must(t, err)
	defer conn.Close()
	fmt.Fprint(conn, "PUT /v1/keys/lamp HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100000\r\n\r\n")
	stop := make(chan struct{})
	defer close(stop)
	go func() {
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				_, _ = io.WriteString(conn, "v")
			case <-stop:
				return
			}
		}
	}()
	must(t, conn.SetReadDeadline(time.Now().Add(20*time.Second)))
	line, err := bufio.NewReader(conn).ReadString('\n')
	if !strings.Contains(line, " 408 ") {
		t.Errorf("got %q, %v; want 408", line, err)
	}
	if g := p.request("GET", "/v1/keys/lamp", nil); g.status != http.StatusNotFound {
		t.Errorf("get after the timeout: %d, want 404", g.status)
	}
}

// Incoming values share a memory limit. A request beyond it waits and is then rejected, and nothing of it is stored.
func TestKeys_ManyLargeValues(t *testing.T) {
	needs.Speed(t)
	p := newCluster(t).page()
	large := strings.Repeat("v", events.MaxValue-1)
	var conns []net.Conn
	for range 80 { // 64 of them reach the limit
		conn, err := net.Dial("tcp", p.addr())
		must(t, err)
		defer conn.Close()
		conns = append(conns, conn)
		go func() {
			_, _ = fmt.Fprintf(conn, "PUT /v1/keys/lamp HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s",
				len(large)+1, large)
		}()
	}
	var wait sync.WaitGroup
	var rejected atomic.Int64
	for _, conn := range conns {
		wait.Go(func() {
			if _, err := bufio.NewReader(conn).ReadString('\n'); !errors.Is(err, net.ErrClosed) {
				rejected.Add(1) // refused, or cut off while it was still sending
			}
		})
	}
	p.wantOK("/healthz", "/v1/status", "/v1/keys")
	needs.Until(t, "no request beyond the limit is rejected", func() bool { return rejected.Load() >= 80-64 })
	for _, conn := range conns { // the admitted requests still wait for their last byte
		conn.Close()
	}
	wait.Wait()
	needs.Until(t, "the memory is not released",
		func() bool { return p.request("PUT", "/v1/keys/lamp", []byte(large)).status == http.StatusOK })
}
