package web_test

import (
	"net/http"
	"strings"
	"testing"

	"dht/events"
)

func TestServer_OnlyItsOwnPages(t *testing.T) {
	p := newPage(t)
	own := strings.TrimSuffix(p.URL(), "/")
	port := own[strings.LastIndex(own, ":"):]
	for _, tt := range []struct {
		name, method, path string
		headers            []string
		refused            bool
	}{
		{"curl writes", "PUT", "/v1/keys/k", nil, false},
		{"the web UI writes", "PUT", "/v1/keys/k", []string{"Sec-Fetch-Site", "same-origin", "Origin", own}, false},
		{"the web UI in an old browser", "PUT", "/v1/keys/k", []string{"Origin", own}, false},
		{"typed by a person", "GET", "/v1/keys/k", []string{"Sec-Fetch-Site", "none"}, false},
		{"a link from another site to the web UI", "GET", "/",
			[]string{"Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "navigate"}, false},
		{"by name", "GET", "/v1/keys/k", []string{"Host", "localhost" + port}, false},
		{"by IPv6", "GET", "/v1/keys/k", []string{"Host", "[::1]" + port}, false},
		{"through a tunnel", "GET", "/v1/keys/k", []string{"Host", "localhost:9999"}, false},
		{"without a port", "GET", "/v1/keys/k", []string{"Host", "127.0.0.1"}, false},

		{"another site writes", "PUT", "/v1/keys/k",
			[]string{"Sec-Fetch-Site", "cross-site", "Origin", "https://evil.example"}, true},
		{"another port writes", "DELETE", "/v1/keys/k", []string{"Sec-Fetch-Site", "same-site"}, true},
		{"another site in an old browser", "PUT", "/v1/keys/k", []string{"Origin", "https://evil.example"}, true},
		{"a page without an origin", "PUT", "/v1/keys/k", []string{"Origin", "null"}, true},
		{"another site reads", "GET", "/v1/keys/k", []string{"Sec-Fetch-Site", "cross-site"}, true},
		{"another port reads events", "GET", "/v1/events", []string{"Sec-Fetch-Site", "same-site"}, true},
		{"DNS rebinding", "GET", "/v1/keys/k", []string{"Host", "evil.example" + port}, true},
		{"a name that begins with localhost", "GET", "/", []string{"Host", "localhost.evil.example" + port}, true},
		{"a name that begins with an address", "GET", "/", []string{"Host", "127.0.0.1.evil.example"}, true},
		{"another address", "GET", "/healthz", []string{"Host", "10.0.0.1" + port}, true},
	} {
		g := p.request(tt.method, tt.path, []byte("v"), tt.headers...)
		if refused := g.status == http.StatusForbidden; refused != tt.refused || refused && g.code() != events.ErrRefused {
			t.Errorf("%s: %d %s", tt.name, g.status, g.body)
		}
		for _, header := range []string{"Access-Control-Allow-Origin", "Access-Control-Allow-Methods"} {
			if g.header.Get(header) != "" {
				t.Errorf("%s: %s is %q", tt.name, header, g.header.Get(header))
			}
		}
	}
	if g := p.request("GET", "/v1/keys/k", nil); string(g.body) != "v" {
		t.Errorf("after all that the value is %q", g.body)
	}
}

// On a non-loopback address, browsers send fewer headers and many host names are legitimate. Only names that nobody
// else can register are accepted.
func TestServer_BeyondThisMachine(t *testing.T) {
	p := listenOn(t, "0.0.0.0:0")
	for _, tt := range []struct {
		path, host, origin string
		refused            bool
	}{
		{"/v1/status", "192.168.1.5:8401", "", false},
		{"/v1/status", "[fe80::1]:8401", "", false},
		{"/v1/status", "linux:8401", "", false},
		{"/v1/status", "Linux.Local", "", false},
		{"/v1/status", "dht-0.dht.default.svc.cluster.local", "", false},
		{"/v1/status", "linux", "http://linux", false},
		{"/healthz", "linux.example.com", "", false},
		{"/metrics", "linux.example.com:8401", "", false},

		{"/v1/status", "rebound.example.com:8401", "", true},
		{"/", "local.example.com", "", true},
		{"/nats/varz", "192.168.1.5.example.com", "", true},
		{"/v1/events", "192.168.1.5:8401", "http://evil.example.com", true},
		{"/v1/status", "192.168.1.5:8401", "http://192.168.1.5:9999", true},
		{"/v1/status", "192.168.1.5:8401", "null", true},
	} {
		headers := []string{"Host", tt.host}
		if tt.origin != "" {
			headers = append(headers, "Origin", tt.origin)
		}
		g := p.request("GET", tt.path, nil, headers...)
		if refused := g.status == http.StatusForbidden; refused != tt.refused {
			t.Errorf("%s as %s for %q: %d %s, want the opposite decision",
				tt.path, tt.host, tt.origin, g.status, g.body)
		}
	}
}

// TestServer_BehindProxy checks the host names that a reverse proxy forwards.
func TestServer_BehindProxy(t *testing.T) {
	p := newPage(t)
	p.Hosts = []string{"dht.example"}
	for _, tt := range []struct {
		host, origin string
		refused      bool
	}{
		{"dht.example", "https://dht.example", false},
		{"DHT.example:443", "", false},
		{"dht.example", "https://evil.example", true},
		{"evil.dht.example", "", true},
		{"127.0.0.1:8401", "https://dht.example", false}, // nginx by default
		{"dht.example", "https://DHT.example:8443", false},
		{"dht.example:443", "https://dht.example", false},
		{"dht.example:8401", "http://dht.example:3000", true},
		{"dht.example:443", "https://dht.example:3000", true},
		{"127.0.0.1:8401", "https://evil.dht.example", true},
		{"127.0.0.1:8401", "null", true},
		{"evil.example", "https://dht.example", true},
	} {
		headers := []string{"Host", tt.host}
		if tt.origin != "" {
			headers = append(headers, "Origin", tt.origin)
		}
		g := p.request("PUT", "/v1/keys/k", []byte("v"), headers...)
		if refused := g.status == http.StatusForbidden; refused != tt.refused {
			t.Errorf("as %s for %q: %d %s, want the opposite decision", tt.host, tt.origin, g.status, g.body)
		}
	}

	// Another port of the proxy's name is another site, which only the browser's own header shows here.
	g := p.request("PUT", "/v1/keys/k", []byte("v"),
		"Host", "127.0.0.1:8401", "Origin", "https://dht.example:3000", "Sec-Fetch-Site", "same-site")
	if g.status != http.StatusForbidden {
		t.Errorf("from another port: %d %s, want a refusal", g.status, g.body)
	}
}

func TestServer_Assets(t *testing.T) {
	p := newPage(t)
	g := p.request("GET", "/", nil)
	if g.status != http.StatusOK || !strings.HasPrefix(g.header.Get("Content-Type"), "text/html") || !strings.HasPrefix(string(g.body), "<!doctype html>") {
		t.Errorf("the page: %d %v %.60s", g.status, g.header, g.body)
	}
	want := "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
	if policy := g.header.Get("Content-Security-Policy"); policy != want {
		t.Errorf("its policy is %s", policy)
	}
	tag := g.header.Get("ETag")
	if again := p.request("GET", "/", nil, "If-None-Match", tag); tag == "" || again.status != http.StatusNotModified ||
		len(again.body) > 0 {
		t.Errorf("with the tag %s: %d, %d bytes; want 304", tag, again.status, len(again.body))
	}
	if direct := p.request("HEAD", "/assets/index.html", nil); direct.status != http.StatusOK ||
		direct.header.Get("ETag") != tag {
		t.Errorf("below /assets/: %d %v, want 200", direct.status, direct.header)
	}
}

func TestServer_NATS(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	p := newCluster(t).page()
	var varz struct {
		Connections int `json:"connections"`
	}
	p.request("GET", "/nats/varz", nil).json(t, &varz)
	if varz.Connections != 7 {
		t.Errorf("varz counts %d connections, want 7: two for each node and one for the web UI", varz.Connections)
	}
	var connz struct {
		Limit       int              `json:"limit"`
		Connections []map[string]any `json:"connections"`
	}
	p.request("GET", "/nats/connz?limit=1&auth=1", nil).json(t, &connz)
	if connz.Limit != 1 || len(connz.Connections) != 1 || connz.Connections[0]["authorized_user"] != nil || connz.Connections[0]["account"] != nil {
		t.Errorf("connz: %+v", connz)
	}
	g := p.request("GET", "/nats/connz?limit=<script>", nil)
	if g.status != http.StatusBadRequest || !strings.HasPrefix(g.header.Get("Content-Type"), "text/plain") {
		t.Errorf("a mistake in a parameter: %d %v, want 400", g.status, g.header)
	}
	if g := p.request("GET", "/nats/jsz", nil); g.status != http.StatusNotFound {
		t.Errorf("/nats/jsz: %d %s, want 404", g.status, g.body)
	}
	for _, path := range []string{"/nats/varz", "/nats/connz", "/nats/routez"} {
		if g := p.request("GET", path, nil); g.status != http.StatusOK ||
			g.header.Get("Content-Type") != "application/json" || g.header.Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("%s: %d %v", path, g.status, g.header)
		}
	}
}
