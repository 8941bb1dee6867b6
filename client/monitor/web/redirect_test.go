package web_test

import (
	"bufio"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"dht/client/monitor/web"
	"dht/events"
)

func TestServer_RedirectsPlainHTTP(t *testing.T) {
	var backend web.Backend
	newPage(t, func(b *web.Backend) { backend = *b })
	certified := httptest.NewTLSServer(nil) // only for its certificate, and a client that trusts it
	defer certified.Close()
	s, err := web.Listen("127.0.0.1:0", web.Options{TLS: certified.TLS, Hosts: []string{"dht.example"},
		Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer s.Close()
	must(t, s.Serve(backend))
	addr := strings.TrimSuffix(strings.TrimPrefix(s.URL(), "https://"), "/")
	large := "Content-Length: 500000\r\n\r\n" + strings.Repeat("v", 500_000)
	for _, tt := range []struct {
		line, host, rest string
		status           int
		location         string
	}{
		{"GET /", addr, "\r\n", 307, "https://" + addr + "/"},
		{"GET /v1/keys/a%2Fb?level=one", "dht.example:81", "\r\n", 307, "https://dht.example:81/v1/keys/a%2Fb?level=one"},
		{"GET //other.example/", addr, "\r\n", 307, "https://" + addr + "//other.example/"},
		{"PUT /v1/keys/lamp", addr, large, 307, "https://" + addr + "/v1/keys/lamp"},
		{"GET /", "other.example", "\r\n", 403, ""},
		{"GET /", "localhost:1@other.example", "\r\n", 400, ""},
		{"GET /", "", "\r\n", 400, ""},
		{"OPTIONS *", addr, "\r\n", 400, ""},
		{"GET /", addr, "X: " + strings.Repeat("x", 64<<10) + "\r\n\r\n", 400, ""},
	} {
		g := sendPlain(t, addr, tt.line+" HTTP/1.1\r\nHost: "+tt.host+"\r\n"+tt.rest)
		if g.status != tt.status || g.header.Get("Location") != tt.location || g.code() == "" {
			t.Errorf("%s for %q: %d %v %s", tt.line, tt.host, g.status, g.header, g.body)
		}
	}
	p := &page{Server: s, Client: *certified.Client(), t: t}
	if g := p.request("GET", "/v1/keys/lamp", nil); g.code() != events.ErrNotFound {
		t.Errorf("the plain PUT was executed: %d", g.status)
	}
	response, err := p.Get("http://" + addr + "/healthz")
	must(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK || response.TLS == nil {
		t.Errorf("following the redirect: %+v, want 200 over TLS", response)
	}
}

func sendPlain(t *testing.T, addr, request string) result {
	conn, err := net.Dial("tcp", addr)
	must(t, err)
	defer conn.Close()
	_, err = io.WriteString(conn, request)
	must(t, err)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	must(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	must(t, err)
	return result{response.StatusCode, response.Header, body}
}
