package web

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"dht/events"
)

const (
	// pagePolicy lets the web UI load its own scripts and styles, and nothing from elsewhere.
	pagePolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
	// dataPolicy lets nothing run, because a stored value may be HTML.
	dataPolicy = "default-src 'none'; frame-ancestors 'none'; sandbox"
)

// harden sets the security headers of every response.
func harden(h http.Header) {
	h.Set("Content-Security-Policy", dataPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
}

// admit rejects cross-origin requests, and host names that could be used for DNS rebinding.
func (s *Server) admit(r *http.Request) error {
	// Supervisors and Prometheus may use any host name, unless the server listens only on a loopback address.
	if !s.isSafeHost(r.Host) && (s.loopback || !isHealthOrMetrics(r.URL.Path)) {
		return fmt.Errorf("%w: host %q is not allowed, to prevent DNS rebinding; %s",
			events.ErrRefused, r.Host, s.hostAdvice())
	}

	if s.viaProxy(r) {
		return nil
	}
	if err := s.foreign.Check(r); err != nil {
		return fmt.Errorf("%w: %w", events.ErrRefused, err)
	}
	// s.foreign lets GET and HEAD pass, but other sites must not read the API either.
	if strings.HasPrefix(r.URL.Path, "/v1/") && isCrossOrigin(r) {
		return fmt.Errorf("%w: cross-origin requests to the API are not allowed", events.ErrRefused)
	}
	return nil
}

// viaProxy reports whether r comes from this server's own web UI, which the browser has loaded through a reverse proxy
// under one of s.Hosts. Such a request can look cross-origin, because the proxy may replace the Host header or drop its
// port, so that it differs from the Origin header.
//
// viaProxy returns false if the browser has sent Sec-Fetch-Site. That header is not affected by a proxy, so the usual
// checks decide by it.
func (s *Server) viaProxy(r *http.Request) bool {
	origin, err := url.Parse(r.Header.Get("Origin"))
	if err != nil || r.Header.Get("Sec-Fetch-Site") != "" || !s.isListed(origin.Hostname()) {
		return false
	}

	// The Host header has no port or another name, so the proxy has changed it, and it cannot be compared with the
	// origin.
	host, port, err := net.SplitHostPort(r.Host)
	if err != nil || !strings.EqualFold(host, origin.Hostname()) {
		return true
	}
	// The proxy kept the browser's Host header. The same name with another port is another origin.
	return port == cmp.Or(origin.Port(), map[string]string{"http": "80", "https": "443"}[origin.Scheme])
}

// isListed reports whether host is one of [Options.Hosts].
func (s *Server) isListed(host string) bool {
	return host != "" && slices.ContainsFunc(s.Hosts, func(name string) bool { return strings.EqualFold(host, name) })
}

// isSafeHost reports whether a Host header is safe from DNS rebinding, in which a foreign site points its own name at
// this server to become same-origin. An empty header is safe: it cannot come from a browser, which always sends one.
func (s *Server) isSafeHost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}

	ip := net.ParseIP(strings.Trim(host, "[]"))
	switch {
	case host == "" || strings.EqualFold(host, s.name) || strings.EqualFold(host, "localhost"):
		return true
	case s.isListed(host):
		return true
	case s.loopback:
		return ip != nil && ip.IsLoopback()
	}
	return ip != nil || notPublic(strings.ToLower(host))
}

// notPublic reports whether name cannot be registered in public DNS.
func notPublic(name string) bool {
	reserved := func(end string) bool { return strings.HasSuffix(name, end) }
	return !strings.Contains(name, ".") ||
		slices.ContainsFunc([]string{".local", ".localhost", ".internal", ".home.arpa", ".lan"}, reserved)
}

// hostAdvice returns the advice for a rejected host name.
func (s *Server) hostAdvice() string {
	if s.loopback {
		return "use localhost, or add the name to http_hosts in the cluster file"
	}
	return "use the IP address, or add the name to http_hosts in the cluster file"
}

// isHealthOrMetrics reports whether path is meant for supervisors or Prometheus, which may use any host name.
func isHealthOrMetrics(path string) bool {
	return path == "/healthz" || path == "/readyz" || path == "/metrics"
}

// isCrossOrigin reports whether a browser has marked r as cross-origin. To a remote address without TLS, browsers send
// Origin but not Sec-Fetch-Site.
func isCrossOrigin(r *http.Request) bool {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "cross-site", "same-site":
		return true
	case "":
		origin := r.Header.Get("Origin")
		page, err := url.Parse(origin)
		return origin != "" && (err != nil || page.Host != r.Host)
	}
	return false
}
