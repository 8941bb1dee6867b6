package web_test

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"dht/client"
	"dht/client/monitor/web"
	"dht/events"
)

func everyByte() (b []byte) {
	for i := range 256 {
		b = append(b, byte(i))
	}
	return b
}

func TestKeys_AnyBytes(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	p := newCluster(t).page()
	value := everyByte()
	for _, key := range []string{"a", "eu/berlin", "a//b/", "/", ".", "..", "../..", "%", "%2F", "+", " ", "?q=1#f", "é", "\x00", "\xff\xfe",
		`<script>alert("x")</script>`, "\r\nSet-Cookie: x=1", strings.Repeat("k", events.MaxKey), strings.Repeat("\xff", events.MaxKey)} {
		path := "/v1/keys/" + escape(key)
		var wrote client.WriteReport
		if g := p.request("PUT", path, value); g.status != http.StatusOK {
			t.Fatalf("put %q: %d %s, want 200", key, g.status, g.body)
		} else if g.json(t, &wrote); wrote.Status != events.StatusStored || len(wrote.Answers) != 3 || !same(wrote.KeyText, key) {
			t.Errorf("put %q answers %s, want stored, with three answers", key, g.body)
		}
		for _, way := range []string{path, "/v1/keys/?key64=" + url.QueryEscape(base64.StdEncoding.EncodeToString([]byte(key)))} {
			if g := p.request("GET", way, nil); g.status != http.StatusOK || !bytes.Equal(g.body, value) {
				t.Errorf("get %q by %s: %d %q", key, way, g.status, g.body)
			}
		}
		if g := p.request("HEAD", path, nil); g.status != http.StatusOK || len(g.body) > 0 ||
			g.header.Get("Content-Length") != strconv.Itoa(len(value)) {
			t.Errorf("head %q: %d, %s bytes", key, g.status, g.header.Get("Content-Length"))
		}
		var explanation client.ExplainReport
		if p.request("GET", "/v1/explain/"+escape(key), nil).json(t, &explanation); len(explanation.Rules) != 3 ||
			!same(explanation.KeyText, key) || explanation.Source != client.FromCluster {
			t.Errorf("explain %q answers %+v", key, explanation)
		}
		if g := p.request("DELETE", path, nil); g.status != http.StatusOK {
			t.Errorf("delete %q: %d %s, want 200", key, g.status, g.body)
		}
		if g := p.request("GET", path, nil); g.status != http.StatusNotFound || g.code() != events.ErrNotFound {
			t.Errorf("get %q after the delete: %d %s, want 404", key, g.status, g.body)
		}
	}
}

func same(got client.KeyText, want string) bool { return got.Key+string(got.Key64) == want }

func TestKeys_PlainPathsWork(t *testing.T) {
	p := newPage(t)
	p.request("PUT", "/v1/keys/eu/berlin", []byte("1"))
	if g := p.request("GET", "/v1/keys/eu%2Fberlin", nil); string(g.body) != "1" {
		t.Errorf("a literal slash names another key than an escaped one: %d %s", g.status, g.body)
	}
}

func TestKeys_TTLInDays(t *testing.T) {
	p := newPage(t)
	p.request("PUT", "/v1/keys/lamp?ttl=7d", []byte("on"))
	expires, err := strconv.ParseInt(p.request("GET", "/v1/keys/lamp", nil).header.Get("Dht-Expires"), 10, 64)
	if left := time.Until(time.UnixMilli(expires)); err != nil || left.Round(time.Hour) != 7*24*time.Hour {
		t.Errorf("it expires in %v, %v; want 7 days", left, err)
	}
}

func TestKeys_Headers(t *testing.T) {
	p := newPage(t)
	before := time.Now().Add(time.Hour).UnixMilli()
	p.request("PUT", "/v1/keys/lamp?ttl=1h", []byte("<script>alert(1)</script>"))
	g := p.request("GET", "/v1/keys/lamp", nil)
	// By the node's expiry clock.
	if expires, err := strconv.ParseInt(g.header.Get("Dht-Expires"), 10, 64); err != nil || expires < before-1000 ||
		expires > before+10_000 {
		t.Errorf("Dht-Expires is %q, want about %d", g.header.Get("Dht-Expires"), before)
	}
	if _, err := events.ParseVersion([]byte(g.header.Get("Dht-Version"))); err != nil || g.header.Get("Dht-Node") != "linux" {
		t.Errorf("node %q, version %q: %v", g.header.Get("Dht-Node"), g.header.Get("Dht-Version"), err)
	}
	for name, want := range map[string]string{
		"Content-Type":            "application/octet-stream",
		"Content-Disposition":     "attachment",
		"X-Content-Type-Options":  "nosniff",
		"Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'; sandbox",
		"Cache-Control":           "no-store",
	} {
		if g.header.Get(name) != want {
			t.Errorf("%s is %q, want %q", name, g.header.Get(name), want)
		}
	}
	p.request("PUT", "/v1/keys/lamp", nil)
	if g := p.request("GET", "/v1/keys/lamp", nil); g.status != http.StatusOK || len(g.body) != 0 ||
		g.header.Get("Dht-Expires") != "" {
		t.Errorf("an empty value that never expires: %d %q %v", g.status, g.body, g.header)
	}
}

func TestKeys_Mistakes(t *testing.T) {
	p := newPage(t)
	for _, tt := range []struct {
		method, path string
		status       int
		code         events.Code
	}{
		{"GET", "/v1/keys/", 400, events.ErrBadRequest},
		{"PUT", "/v1/keys/" + strings.Repeat("k", events.MaxKey+1), 400, events.ErrBadRequest},
		{"GET", "/v1/keys/?key64=!", 400, events.ErrBadRequest},
		{"PUT", "/v1/keys/k?ttl=soon", 400, events.ErrBadRequest},
		{"PUT", "/v1/keys/k?ttl=-1s", 400, events.ErrBadRequest},
		{"PUT", "/v1/keys/k?tll=1h", 400, events.ErrBadRequest},
		{"GET", "/v1/keys/k?ttl=1h", 400, events.ErrBadRequest},
		{"DELETE", "/v1/keys/k?force=1", 400, events.ErrBadRequest},
		{"PUT", "/v1/keys/k?level=two", 400, events.ErrBadRequest},
		{"GET", "/v1/keys/k?level=", 400, events.ErrBadRequest},
		{"DELETE", "/v1/keys/k?level=most", 400, events.ErrBadRequest},
		{"POST", "/v1/keys/k", 405, events.ErrBadRequest},
		{"POST", "/v1/explain/k", 405, events.ErrBadRequest},
		{"GET", "/v1/keys?limit=none", 400, events.ErrBadRequest},
		{"GET", "/v1/keys?node=toaster", 400, events.ErrBadRequest},
		{"GET", "/v1/status?now", 400, events.ErrBadRequest},
		{"GET", "/v1/events?x=1", 400, events.ErrBadRequest},
		{"GET", "/v1/nothing", 404, events.ErrBadRequest},
		{"POST", "/v1/status", 405, events.ErrBadRequest},
		{"POST", "/v1/keys", 405, events.ErrBadRequest},
		{"GET", "/assets/", 404, events.ErrBadRequest},
	} {
		g := p.request(tt.method, tt.path, nil)
		if g.status != tt.status || g.code() != tt.code {
			t.Errorf("%s %.40s: %d %s, want %d %s", tt.method, tt.path, g.status, g.body, tt.status, tt.code)
		}
		if g.header.Get("X-Content-Type-Options") != "nosniff" || !strings.Contains(g.header.Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s %.40s: not hardened: %v", tt.method, tt.path, g.header)
		}
	}
}

// Malformed HTTP and invalid percent escapes are also rejected in JSON. key64 accepts every common variant of base64.
func TestKeys_OddRequests(t *testing.T) {
	t.Parallel()
	p := newPage(t)
	addr := strings.TrimSuffix(strings.TrimPrefix(p.URL(), "http://"), "/")
	for request, want := range map[string]int{
		"GET /v1/keys/100% HTTP/1.1\r\nHost: localhost\r\n\r\n":                                        400,
		"GET /v1/keys/a b HTTP/1.1\r\nHost: localhost\r\n\r\n":                                         400,
		"GET / HTTP/1.1\r\n\r\n":                                                                       400,
		"GET / HTTP/1.1\r\nHost: localhost\r\nX: " + strings.Repeat("x", 64<<10) + "\r\n\r\n":          431,
		"PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: gzip\r\n\r\n":                501,
		"GET /v1/status HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: x\r\n\r\n": 400,
	} {
		conn, err := net.Dial("tcp", addr)
		must(t, err)
		_, err = io.WriteString(conn, request)
		must(t, err)
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		must(t, err)
		var f web.Failure
		err = json.NewDecoder(response.Body).Decode(&f)
		if response.StatusCode != want || err != nil || f.Code != events.ErrBadRequest || f.Error == "" ||
			response.Header.Get("Content-Type") != "application/json" {
			t.Errorf("%.60q: %d %v %+v, %v; want %d", request, response.StatusCode, response.Header, f, err, want)
		}
		conn.Close()
	}
	refusal := "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n400 Bad Request"
	value := strings.Repeat("x", 64<<10) + refusal // the refusal is sent in a write of its own
	p.request("PUT", "/v1/keys/recorded", []byte(value))
	if g := p.request("GET", "/v1/keys/recorded", nil); string(g.body) != value {
		t.Errorf("a value that looks like a refusal comes back with %d bytes, not %d", len(g.body), len(value))
	}
	key := "\xfb\xff\xfe?" // its base64 has +, / and padding
	p.request("PUT", "/v1/keys/"+escape(key), []byte("v"))
	for _, text := range []string{"+//+Pw==", "%2B%2F%2F%2BPw%3D%3D", "-__-Pw==", "-__-Pw", "+//+Pw"} {
		if g := p.request("GET", "/v1/keys/?key64="+text, nil); string(g.body) != "v" {
			t.Errorf("key64=%s: %d %s, want v", text, g.status, g.body)
		}
	}
}

// unread is a request body that must not be read.
type unread struct{ t *testing.T }

func (u unread) Read([]byte) (int, error) {
	u.t.Error("a value that is too large is read")
	return 0, io.EOF
}

func TestKeys_TooLarge(t *testing.T) {
	t.Parallel()
	p := newPage(t)
	largest := bytes.Repeat([]byte("v"), events.MaxValue)
	if g := p.request("PUT", "/v1/keys/k", largest); g.status != http.StatusOK {
		t.Errorf("the largest value: %d %s, want 200", g.status, g.body)
	}
	if g := p.request("GET", "/v1/keys/k", nil); !bytes.Equal(g.body, largest) {
		t.Errorf("the largest value comes back as %d bytes", len(g.body))
	}
	p.Transport.(*http.Transport).ExpectContinueTimeout = time.Minute // hold the body back until the server asks for it
	for name, body := range map[string]io.Reader{"announced": unread{t}, "not announced": bytes.NewReader(append(largest, 'v'))} {
		t.Run(name, func(t *testing.T) {
			r, err := http.NewRequestWithContext(t.Context(), "PUT", p.URL()+"v1/keys/k", io.NopCloser(body))
			must(t, err)
			if name == "announced" {
				r.ContentLength = 1 << 40
				r.Header.Set("Expect", "100-continue")
			}
			response, err := p.Do(r)
			must(t, err)
			defer response.Body.Close()
			answer, err := io.ReadAll(response.Body)
			must(t, err)
			g := result{response.StatusCode, response.Header, answer}
			if g.status != http.StatusRequestEntityTooLarge || g.code() != events.ErrTooLarge {
				t.Errorf("got %d %s, want 413", g.status, g.body)
			}
		})
	}
}

func TestKeys_OwnerOffline(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t)
	p := c.page()
	p.request("PUT", "/v1/keys/mirror", []byte("v"))
	c.stop("mac")
	for _, tt := range []struct {
		method, path string
		status       int
		code         events.Code
	}{
		{"GET", "/v1/keys/mirror", 503, events.ErrOwnerOffline},
		{"PUT", "/v1/keys/mirror", 503, events.ErrOwnerOffline},
		{"DELETE", "/v1/keys/mirror", 503, events.ErrOwnerOffline},
		{"GET", "/v1/explain/mirror", 200, ""},
		{"GET", "/v1/keys?node=mac", 503, events.ErrOwnerOffline},
		{"GET", "/v1/keys", 503, events.ErrOwnerOffline},
		{"GET", "/v1/keys?delimiter=/", 503, events.ErrOwnerOffline},
		{"GET", "/v1/keys?contains=m", 503, events.ErrOwnerOffline},
		{"GET", "/v1/keys?node=linux", 200, ""},
		{"GET", "/v1/keys?partial=maybe", 400, events.ErrBadRequest},
		{"PUT", "/v1/keys/lamp", 200, ""},
	} {
		if g := p.request(tt.method, tt.path, nil); g.status != tt.status || g.code() != tt.code {
			t.Errorf("%s %s: %d %s, want %d %s", tt.method, tt.path, g.status, g.body, tt.status, tt.code)
		}
	}
	var list web.Listing
	p.request("GET", "/v1/keys?partial=true", nil).json(t, &list)
	if len(list.Keys) != 1 || len(list.Silent) != 1 || list.Silent[0].Node != "mac" || list.Silent[0].Code != events.ErrOwnerOffline {
		t.Errorf("the listing is %+v, want one key, and mac offline", list)
	}
}

func TestKeys_List(t *testing.T) {
	p := newPage(t)
	want := []string{"a%", "a/1", "a/2", "l/1", "l/2", "m/1", "m\xff"}
	for _, key := range want {
		p.request("PUT", "/v1/keys/"+escape(key), []byte(key))
	}
	list := func(query string) (keys []string, more bool) {
		var list web.Listing
		p.request("GET", "/v1/keys?"+query, nil).json(t, &list)
		for _, k := range list.Keys {
			keys = append(keys, k.Key+string(k.Key64))
		}
		return keys, list.More
	}
	var all []string
	for more, after := true, ""; more; {
		var part []string
		part, more = list("limit=3&after=" + url.QueryEscape(after))
		if len(part) == 0 || len(part) > 3 {
			t.Fatalf("after %q: %q, more: %v", after, part, more)
		}
		all, after = append(all, part...), part[len(part)-1]
	}
	if !slices.Equal(all, want) {
		t.Errorf("page by page: %q, want %q", all, want)
	}
	if keys, more := list("prefix=l/&node=linux"); !slices.Equal(keys, []string{"l/1", "l/2"}) || more {
		t.Errorf("the keys of linux: %q, more: %v", keys, more)
	}
	if keys, more := list("prefix=nothing"); len(keys) > 0 || more {
		t.Errorf("with an unused prefix: %q, more: %v", keys, more)
	}
}

func TestKeys_ListWithDelimiter(t *testing.T) {
	p := newPage(t)
	for _, key := range []string{"a", "l/1", "l/x/1", "m/1", "m/2", "\xff/1"} {
		p.request("PUT", "/v1/keys/"+escape(key), nil)
	}
	for query, want := range map[string]string{
		"":                 "a | l/ m/ \xff/ false",
		"limit=2":          "a | l/ true",
		"limit=2&after=l/": "| m/ \xff/ false",
		"prefix=l/":        "l/1 | l/x/ false",
		"node=mac":         "| m/ false",
		"delimiters=am":    "| a l/ m \xff/ false",
	} {
		var list web.Listing
		p.request("GET", "/v1/keys?delimiter=/&"+query, nil).json(t, &list)
		var got string
		for _, k := range list.Keys {
			got += k.Key + " "
		}
		got += "| "
		for _, k := range list.Prefixes {
			got += k.Key + string(k.Key64) + " "
		}
		if got += strconv.FormatBool(list.More); got != want {
			t.Errorf("%s: %q, want %q", query, got, want)
		}
	}
}

func TestList_BadDelimiters(t *testing.T) {
	p := newPage(t)
	for _, query := range []string{"delimiters=123456789", "delimiters=/:&contains=a"} {
		if g := p.request("GET", "/v1/keys?"+query, nil); g.status != http.StatusBadRequest {
			t.Errorf("%s: %d %s, want 400", query, g.status, g.body)
		}
	}
}

// The web UI rejects a file that is too large before it sends it.
func TestKeys_WebUIKnowsTheLimit(t *testing.T) {
	want := "MAX_VALUE = " + strconv.Itoa(events.MaxValue) + " "
	if g := newPage(t).request("GET", "/assets/api.js", nil); !bytes.Contains(g.body, []byte(want)) {
		t.Errorf("api.js lacks %q", want)
	}
}

func TestKeys_PreferMinimal(t *testing.T) {
	t.Parallel()
	p := newCluster(t).page()
	for _, step := range []struct {
		method  string
		headers []string
		want    int
	}{
		{"PUT", []string{"Prefer", "return=minimal"}, http.StatusNoContent},
		{"GET", nil, http.StatusOK},
		{"PUT", []string{"Prefer", "return=minimal", "If-None-Match", "*"}, http.StatusPreconditionFailed},
		{"PUT", []string{"Prefer", "return=representation"}, http.StatusOK},
		{"DELETE", []string{"Prefer", `wait=5, Return="minimal"; x=y`}, http.StatusNoContent},
		{"GET", nil, http.StatusNotFound},
	} {
		if g := p.request(step.method, "/v1/keys/lamp", nil, step.headers...); g.status != step.want {
			t.Errorf("%s with %q: %d %s, want %d", step.method, step.headers, g.status, g.body, step.want)
		}
	}
}
