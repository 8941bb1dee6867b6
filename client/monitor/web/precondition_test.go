package web_test

import (
	"bufio"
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
	"dht/nodes/nodetest"
)

// At one copy, the owner checks a precondition atomically with the write. If it fails, nothing is written and the
// response has the current ETag.
func TestKeys_Preconditions(t *testing.T) {
	t.Parallel()
	p := newPage(t)
	other := `"` + events.NewClock(time.Now).Next().String() + `"`
	// In the table, NOW is the current ETag, and BARE is the same without quotes.
	for _, tt := range []struct {
		exists  bool
		method  string
		headers string // "NAME: VALUE; …"
		status  int
	}{
		{true, "PUT", "If-None-Match: *", 412},
		{false, "PUT", "If-None-Match: *", 200},
		{true, "PUT", "If-Match: *", 200},
		{false, "PUT", "If-Match: *", 412},
		{true, "PUT", "If-Match: NOW", 200},
		{true, "PUT", "If-Match: " + other, 412},
		{false, "PUT", "If-Match: " + other, 412},
		{true, "PUT", `If-Match: "no version at all"`, 400},
		{true, "PUT", `If-Match: "no-version-at-all"`, 412},
		{true, "PUT", "If-Match: " + other + " , NOW", 200},
		{true, "PUT", "If-Match: " + other + "; If-Match: NOW", 200},
		{true, "PUT", "If-Match: W/NOW", 412}, // a weak tag never matches
		{true, "PUT", "If-Match: W/NOW, NOW", 200},
		{true, "PUT", "If-None-Match: NOW", 412},
		{true, "PUT", "If-None-Match: W/NOW", 412},
		{true, "PUT", "If-None-Match: " + other, 200},
		{false, "PUT", "If-None-Match: " + other, 200},
		{true, "PUT", "If-None-Match: " + other + ",NOW", 412},
		{true, "PUT", "If-Match: *; If-None-Match: NOW", 412},
		{true, "PUT", "If-Match: *; If-None-Match: " + other, 200},
		{true, "PUT", "If-Match: NOW; If-None-Match: *", 412},
		{false, "PUT", "If-Match: *; If-None-Match: " + other, 412},
		{true, "PUT", "If-Match: *, NOW", 400},
		{true, "PUT", "If-Match: BARE", 400},
		{true, "PUT", "If-Match: ", 400},
		{true, "PUT", `If-Match: "x`, 400},
		{true, "PUT", `If-None-Match: "x" "y"`, 400},
		{true, "PUT", `If-None-Match: "x",`, 200},
		{true, "PUT", `If-None-Match: , "x" ,, NOW,`, 412},
		{true, "GET", `If-None-Match: ,,"x", ,NOW`, 304},
		{true, "PUT", `If-Match: ,"x",, NOW`, 200},
		{true, "PUT", `If-Match: ,`, 400},
		{true, "PUT", `If-None-Match: w/"x"`, 400},
		{true, "DELETE", "If-Match: NOW", 200},
		{true, "DELETE", "If-Match: *", 200},
		{true, "DELETE", "If-Match: " + other, 412},
		{false, "DELETE", "If-Match: *", 412},
		{true, "DELETE", "If-None-Match: *", 412},
		{false, "DELETE", "If-None-Match: *", 200},
		{false, "DELETE", "If-None-Match: " + other, 200},
		{true, "DELETE", "If-Match: BARE", 400},
		{true, "GET", "If-None-Match: NOW", 304},
		{true, "GET", "If-None-Match: W/NOW", 304},
		{true, "GET", "If-None-Match: *", 304},
		{true, "HEAD", "If-None-Match: NOW", 304},
		{true, "GET", "If-None-Match: " + other, 200},
		{true, "GET", "If-Match: NOW", 200},
		{true, "GET", "If-Match: " + other, 412},
		{false, "GET", "If-Match: " + other, 404},
		{false, "GET", "If-None-Match: *", 404},
		{true, "GET", "If-None-Match: BARE", 400},
		{true, "GET", "Range: bytes=0-0", 200}, // the whole value
		{true, "GET", "If-Modified-Since: Mon, 02 Jan 2006 15:04:05 GMT", 200},
	} {
		p.request("DELETE", "/v1/keys/lamp", nil)
		now := `"none"`
		if tt.exists {
			now = p.request("PUT", "/v1/keys/lamp", []byte("old")).header.Get("ETag")
		}
		bare := strings.Trim(now, `"`)
		g := p.request(tt.method, "/v1/keys/lamp", bodyOf(tt.method),
			headers(strings.NewReplacer("NOW", now, "BARE", bare).Replace(tt.headers))...)
		what := fmt.Sprintf("%s with %s (key exists: %v)", tt.method, tt.headers, tt.exists)
		if g.status != tt.status {
			t.Errorf("%s: %d %s, want %d", what, g.status, g.body, tt.status)
		}
		if g.status == 412 && (tt.exists != (g.header.Get("ETag") == now) || tt.method != "HEAD" &&
			g.code() != events.ErrRefused) {
			t.Errorf("%s: the current ETag is given as %q, %s", what, g.header.Get("ETag"), g.body)
		}
		if g.status == 304 && (g.header.Get("ETag") != now || len(g.body) > 0) {
			t.Errorf("%s: %v %q, want the ETag and no body", what, g.header, g.body)
		}
		p.wantAfter(what, tt.method, g.status, tt.exists)
	}
}

func bodyOf(method string) []byte {
	if method == "PUT" {
		return []byte("new")
	}
	return nil
}

// headers reads "NAME: VALUE; NAME: VALUE".
func headers(text string) (pairs []string) {
	for line := range strings.SplitSeq(text, "; ") {
		name, value, _ := strings.Cut(line, ": ")
		pairs = append(pairs, name, value)
	}
	return pairs
}

// wantAfter checks the current value after a request was answered with the given status.
func (p *page) wantAfter(what, method string, status int, existed bool) {
	p.t.Helper()
	want := map[bool]string{true: "old", false: ""}[existed]
	if status == 200 && method == "PUT" {
		want = "new"
	} else if status == 200 && method == "DELETE" {
		want = ""
	}
	g := p.request("GET", "/v1/keys/lamp", nil)
	if g.status == http.StatusNotFound {
		g.body = nil
	} else if tag := g.header.Get("ETag"); tag != `"`+g.header.Get("Dht-Version")+`"` {
		p.t.Errorf("%s: the ETag is %s, want the quoted version %s", what, tag, g.header.Get("Dht-Version"))
	}
	if string(g.body) != want {
		p.t.Errorf("%s: the value is %q, want %q", what, g.body, want)
	}
}

// A put returns the ETag for the next conditional put.
func TestKeys_PutReturnsTheNewETag(t *testing.T) {
	p := newPage(t)
	tag := p.request("PUT", "/v1/keys/lamp", []byte("0"), "If-None-Match", "*").header.Get("ETag")
	for i := range 5 {
		g := p.request("PUT", "/v1/keys/lamp?ttl=1h", []byte("v"), "If-Match", tag)
		next := g.header.Get("ETag")
		if g.status != http.StatusOK || next == tag || next == "" {
			t.Fatalf("put %d over %s: %d, %s; want 200 and a new ETag", i, tag, g.status, next)
		}
		tag = next
	}
}

// Of many concurrent puts with the same precondition, exactly one succeeds.
func TestKeys_PreconditionIsAtomic(t *testing.T) {
	t.Parallel()
	p := newPage(t)
	for _, condition := range []string{"If-None-Match: *", "If-Match: NOW", `If-Match: "x", NOW`, `If-None-Match: "x"; If-Match: NOW`} {
		p.request("DELETE", "/v1/keys/lamp", nil)
		tag := ""
		if strings.Contains(condition, "NOW") {
			tag = p.request("PUT", "/v1/keys/lamp", []byte("0")).header.Get("ETag")
		}
		var wait sync.WaitGroup
		var won, lost atomic.Int64
		for range 16 {
			wait.Go(func() {
				switch g := p.request("PUT", "/v1/keys/lamp", []byte("v"),
					headers(strings.ReplaceAll(condition, "NOW", tag))...); g.status {
				case 200:
					won.Add(1)
				case 412:
					lost.Add(1)
				default:
					t.Errorf("%s: %d %s, want 200 or 412", condition, g.status, g.body)
				}
			})
		}
		if wait.Wait(); won.Load() != 1 || lost.Load() != 15 {
			t.Errorf("%s: %d won and %d lost, want 1 and 15", condition, won.Load(), lost.Load())
		}
	}
}

// At every-match, a conditional put to a key with several owners cannot be atomic. It is refused and writes nothing.
func TestKeys_PreconditionAtEveryMatch(t *testing.T) {
	clusterMap := nodetest.Three(1, events.EveryMatch)
	clusterMap.Nodes[1].Rule = `prefix "la"`
	p := newPageOf(t, clusterMap)
	for _, condition := range []string{"If-None-Match: *", "If-Match: *", `If-None-Match: "x"`} {
		g := p.request("PUT", "/v1/keys/lamp", []byte("v"), headers(condition)...)
		if condition == "If-Match: *" && g.status == 412 {
			continue
		}
		if g.status != http.StatusConflict || g.code() != events.ErrRefused || !strings.Contains(string(g.body), "2 nodes") {
			t.Errorf("%s: %d %s, want 409", condition, g.status, g.body)
		}
	}
	if g := p.request("GET", "/v1/keys/lamp", nil); g.status != http.StatusNotFound {
		t.Errorf("get after the refused puts: %d %s, want 404", g.status, g.body)
	}
}

// An unsupported header or parameter that would change a request's meaning is rejected by name, and nothing is written.
func TestKeys_RejectsUnsupportedRequests(t *testing.T) {
	p := newPage(t)
	p.request("PUT", "/v1/keys/lamp", []byte("old"))
	for _, tt := range []struct {
		method, path, headers string
		status                int
		names                 string
	}{
		{"PUT", "lamp", "Content-Range: bytes 0-2/10", 400, "Content-Range"},
		{"PUT", "lamp", "Range: bytes=0-2", 400, "Range"},
		{"PUT", "lamp", "Content-Encoding: gzip", 415, "Content-Encoding"},
		{"PUT", "lamp", "Content-Encoding: identity, br", 415, "Content-Encoding"},
		{"PUT", "lamp", "Content-Encoding: identity; Content-Encoding: gzip", 415, "gzip"},
		{"PUT", "lamp", "Content-Type: multipart/form-data; boundary=x", 415, "multipart"},
		{"PUT", "lamp", "If-Unmodified-Since: Mon, 02 Jan 2006 15:04:05 GMT", 501, "If-Unmodified-Since"},
		{"DELETE", "lamp", "If-Modified-Since: Mon, 02 Jan 2006 15:04:05 GMT", 501, "If-Modified-Since"},
		{"PUT", "lamp", `If-Range: "x"`, 501, "If-Range"},
		{"PUT", "lamp", "If: (<x>)", 501, "If"},
		{"PUT", "lamp", "If-Version-Match: x", 501, "If-Version-Match"},
		{"PUT", "lamp", "Content-MD5: x", 501, "Content-Md5"},
		{"PUT", "lamp", "Content-Digest: sha-256=:x:", 501, "Content-Digest"},
		{"PUT", "lamp", "Dht-Expires: 1790000000000", 400, "Dht-Expires"},
		{"PUT", "lamp", "Dht-Version: x", 400, "Dht-Version"},
		{"PUT", "lamp", "Expires: Mon, 02 Jan 2006 15:04:05 GMT", 400, "Expires"},
		{"PUT", "lamp", "X-HTTP-Method-Override: DELETE", 400, "Method-Override"},
		{"GET", "lamp", "X-HTTP-Method-Override: DELETE", 400, "Method-Override"},
		{"PUT", "lamp", "Expect: miracles", 417, ""},
		{"PUT", "lamp?tll=1h", "", 400, "tll"},
		{"PUT", "lamp?ttl=1h&ttl=2h", "", 400, "ttl"},
		{"PUT", "lamp?ttl=1h&expires=1790000000000", "", 400, "expires"},
		{"PUT", "lamp?expires=soon", "", 400, "expires"},
		{"PUT", "lamp?expires=0", "", 400, "expires"},
		{"PUT", "lamp?key64=bGFtcA%3D%3D", "", 400, "key64"},
		{"DELETE", "lamp?key64=bGFtcA%3D%3D", "", 400, "key64"},
		{"PATCH", "lamp", "", 405, "methods"},
		{"POST", "lamp", "", 405, "methods"},
		{"MOVE", "lamp", "Destination: /v1/keys/other", 405, "methods"},
	} {
		var pairs []string
		if tt.headers != "" && strings.Contains(tt.headers, "multipart") {
			pairs = []string{"Content-Type", "multipart/form-data; boundary=x"}
		} else if tt.headers != "" {
			pairs = headers(tt.headers)
		}
		g := p.request(tt.method, "/v1/keys/"+tt.path, bodyOf(tt.method), pairs...)
		if g.status != tt.status || !strings.Contains(string(g.body), tt.names) || tt.status != 417 && g.code() != events.ErrBadRequest {
			t.Errorf("%s %s with %s: %d %s, want %d that names %q", tt.method, tt.path, tt.headers, g.status, g.body, tt.status, tt.names)
		}
	}
	for _, method := range []string{"GET", "DELETE"} {
		if g := p.request(method, "/v1/keys/lamp", []byte("a body")); g.status != http.StatusBadRequest {
			t.Errorf("%s with a body: %d %s, want 400", method, g.status, g.body)
		}
	}
	if g := p.request("GET", "/v1/keys/lamp", nil); string(g.body) != "old" || g.header.Get("Dht-Expires") != "" {
		t.Errorf("after the rejected requests the value is %q with the expiry %q, want it unchanged",
			g.body, g.header.Get("Dht-Expires"))
	}
	if g := p.request("PUT", "/v1/keys/lamp", []byte("new"), "Content-Encoding", "identity", "Content-Type",
		"text/plain"); g.status != http.StatusOK {
		t.Errorf("with the identity encoding: %d %s", g.status, g.body)
	}
}

// raw sends bytes as they are, and returns the status line.
func (p *page) raw(request string) string {
	p.t.Helper()
	conn, err := net.Dial("tcp", p.addr())
	must(p.t, err)
	defer conn.Close()
	_, err = io.WriteString(conn, request)
	must(p.t, err)
	line, _ := bufio.NewReader(conn).ReadString('\n')
	return strings.TrimSpace(line)
}

func (p *page) addr() string { return strings.TrimSuffix(strings.TrimPrefix(p.URL(), "http://"), "/") }

func TestKeys_OddEncodings(t *testing.T) {
	p := newPage(t)
	for request, want := range map[string]string{
		"Transfer-Encoding: gzip, chunked\r\n\r\n3\r\nnew\r\n0\r\n\r\n":             "501",
		"Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n": "501",
		"Content-Length: 3\r\nContent-Length: 4\r\n\r\nnew":                         "400",
		"Content-Length: -1\r\n\r\n":                                                "400",
		"Transfer-Encoding: chunked\r\n\r\nnonsense\r\n":                            "400",
	} {
		line := p.raw("PUT /v1/keys/lamp HTTP/1.1\r\nHost: localhost\r\n" + request)
		if !strings.Contains(line, " "+want+" ") {
			t.Errorf("%q: %s, want %s", request, line, want)
		}
	}
	if g := p.request("GET", "/v1/keys/lamp", nil); g.status != http.StatusNotFound {
		t.Errorf("get after the rejected puts: %d %q, want 404", g.status, g.body)
	}
}

// The expires parameter sets an absolute expiry time, so that a value can be put back with its original one.
func TestKeys_Expires(t *testing.T) {
	p := newPage(t)
	at := time.Now().Add(time.Hour).UnixMilli()
	if g := p.request("PUT", fmt.Sprintf("/v1/keys/lamp?expires=%d", at), []byte("v")); g.status != http.StatusOK {
		t.Fatalf("put: %d %s", g.status, g.body)
	}
	if got := p.request("GET", "/v1/keys/lamp", nil).header.Get("Dht-Expires"); got != fmt.Sprint(at) {
		t.Errorf("it expires at %s, want %d", got, at)
	}
}

// Preconditions are also atomic with several copies. The level parameter sets how many owners must acknowledge.
func TestKeys_SeveralCopies(t *testing.T) {
	if testing.Short() {
		t.Skip("a coordinator waits for the stopped node")
	}
	t.Parallel()
	c := newClusterOf(t, nodetest.Three(1, 3))
	p := c.page()
	want := func(status int, method, path string, headers ...string) result {
		t.Helper()
		g := p.request(method, "/v1/keys/"+path, nil, headers...)
		if g.status != status {
			t.Errorf("%s %s %v: %d %s, want %d", method, path, headers, g.status, g.body, status)
		}
		return g
	}
	tag := want(200, "PUT", "lamp?level=all", "If-None-Match", "*").header.Get("ETag")
	want(412, "PUT", "lamp", "If-None-Match", "*")
	want(200, "PUT", "lamp", "If-Match", tag)
	want(412, "DELETE", "lamp", "If-Match", tag)
	c.stop("mac")
	want(200, "PUT", "lamp")
	g := want(503, "PUT", "light?level=all")
	if g.code() != events.ErrOwnerOffline || !strings.Contains(string(g.body), "nothing was done") {
		t.Errorf("with one owner down: %s, want owner-offline", g.body)
	}
	want(200, "GET", "lamp?level=one")
}
