package web_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"dht/client"
	"dht/client/monitor/web"
	"dht/nodes/access"
)

func TestEvents_PrefixWithoutValues(t *testing.T) {
	t.Parallel()
	p := newCluster(t).page()
	s := p.openStream("?prefix=lamp", "")
	p.request("PUT", "/v1/keys/light", []byte("on"))
	p.request("PUT", "/v1/keys/lamp", []byte("on"))
	if got := s.find("change"); !strings.Contains(got, `"key":"lamp"`) || !strings.HasSuffix(got, `"bytes":2}`) {
		t.Errorf("the change is %s, want the put of lamp without its value", got)
	}
}

// A watch gets every change, although its reader pauses for more than its queue and its socket hold. It gets no lines.
func TestEvents_PrefixDropsNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	p := newCluster(t).page()
	s := p.openStream("?prefix=lamp&values=20000", "")
	const keys = 600
	changes := 0
	readUpTo := func(n int) {
		for changes < n {
			switch event, data, ok := s.next(); {
			case !ok, event == "lost", event == "line":
				t.Fatalf("after %d changes: got %q with %.200s", changes, event, data)
			case event == "change":
				changes++
			}
		}
	}

	// On a slow disk, one pause for all puts would exceed the ten seconds after which a reader is disconnected.
	pausedAt := time.Now()
	for i := range keys {
		p.request("PUT", fmt.Sprint("/v1/keys/lamp", i), []byte(strings.Repeat("x", 20_000)))
		if time.Since(pausedAt) > 4*time.Second {
			readUpTo(i + 1)
			pausedAt = time.Now()
		}
	}
	readUpTo(keys)
}

// TestEvents_Current sends more to a reader that is not reading than its queue and its socket hold.
func TestEvents_Current(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t)
	p := c.page()
	const keys = 600
	value := []byte(strings.Repeat("x", 20_000))
	for i := range keys / 2 {
		p.request("PUT", fmt.Sprint("/v1/keys/lamp", i), value)
	}
	s := p.openStream("?prefix=lamp&values=20000&current=true", "")
	for i := keys / 2; i < keys; i++ {
		p.request("PUT", fmt.Sprint("/v1/keys/lamp", i), value)
	}
	seen, current := map[string]bool{}, false
	for len(seen) < keys || !current {
		event, data, ok := s.next()
		var change struct{ Key, Value string }
		switch {
		case !ok:
			t.Fatalf("the stream ended after %d keys", len(seen))
		case event == "change":
			must(t, json.Unmarshal(data, &change))
			seen[change.Key] = true
			if change.Value != string(value) {
				t.Fatalf("%s has a value of %d bytes", change.Key, len(change.Value))
			}
		case event == "current" && len(seen) < keys/2:
			t.Fatalf("current after %d keys", len(seen))
		case event == "current", event == "behind":
			current = event == "current"
		}
	}
	c.stop("linux") // the owner of the prefix
	s.find("behind", `"event":"behind"`, `"detail":"`)
}

func TestEvents_CurrentIsLimited(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	p := newCluster(t).page()
	for range 16 {
		p.openStream("?current", "").find("current")
	}
	if g := p.request("GET", "/v1/events?current", nil); g.status != http.StatusServiceUnavailable {
		t.Errorf("the 17th stream: %d %s, want 503", g.status, g.body)
	}
	p.openStream("?prefix=", "").find("status")
}

func (s *stream) endsWith(code string) {
	s.t.Helper()
	s.find("error", `"code":"`+code+`"`)
	if event, data, ok := s.next(); ok {
		s.t.Errorf("the error is followed by %s %s, want the end of the stream", event, data)
	}
}

func TestEvents_WatchEndsWithError(t *testing.T) {
	t.Parallel()
	var c *client.Client
	s := newCluster(t).page(func(b *web.Backend) { c = b.Client }).openStream("?current", "")
	s.find("current")
	must(t, c.Close())
	s.endsWith("unreachable")
}

// loginTransport adds a login to each request.
type loginTransport struct {
	http.Transport
	login *url.Userinfo
}

func (l *loginTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	password, _ := l.login.Password()
	r.SetBasicAuth(l.login.Username(), password)
	return l.Transport.RoundTrip(r)
}

func TestEvents_UserIsRemoved(t *testing.T) {
	t.Parallel()
	hash, err := bcrypt.GenerateFromPassword([]byte("right"), bcrypt.MinCost)
	must(t, err)
	bob := access.Account{Name: "bob", Role: access.Reader, Hash: string(hash)}
	eve := access.Account{Name: "eve", Role: access.Reader, Hash: string(hash)}
	users := access.NewUsers([]access.Account{bob, eve})
	var backend web.Backend
	open := newCluster(t).page(func(b *web.Backend) { backend = *b })
	server, err := web.Listen("127.0.0.1:0", web.Options{Users: users, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer server.Close()
	must(t, server.Serve(backend))
	p := &page{Server: server, t: t}
	p.Transport = &loginTransport{login: url.UserPassword("bob", "right")}
	defer p.CloseIdleConnections()

	s := p.openStream("?current", "")
	s.find("current")
	users.Replace([]access.Account{bob})
	open.request("PUT", "/v1/keys/lamp", []byte("on"))
	s.find("change", `"key":"lamp"`)
	users.Replace(nil)
	s.endsWith("refused")
}
