package invite

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"dht/configs/certs"
	"dht/events"
	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

func newToken(t *testing.T, caPEM []byte) Token {
	t.Helper()
	token, err := NewToken(ForNode, "pi", caPEM)
	if err != nil {
		t.Fatal(err)
	}
	token.Addrs = []string{"192.0.2.1:7401", "[fd00::5]:7401"}
	return token
}

// newCluster returns the CA of a new cluster, and the TLS configuration of a node.
func newCluster(t *testing.T) (caPEM []byte, node *tls.Config) {
	t.Helper()
	dir := t.TempDir()
	ca, err := certs.OpenAuthority(dir, "home")
	if err == nil {
		_, err = ca.Issue("linux", nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	files, err := certs.Open(dir, "linux")
	if err == nil {
		caPEM, err = os.ReadFile(filepath.Join(dir, "ca.pem"))
	}
	if err != nil {
		t.Fatal(err)
	}
	return caPEM, files.Server()
}

func TestToken_DetectsDamage(t *testing.T) {
	ca, _ := newCluster(t)
	token := newToken(t, ca)
	text := token.Encode()
	for _, pasted := range []string{text, "dht join " + text[:30] + "\r\n " + text[30:] + "\n", strings.ToUpper(text)} {
		if got, err := ParseToken(pasted); err != nil || !reflect.DeepEqual(got, token) {
			t.Errorf("ParseToken(%q) = %v, %v; want the original token", pasted, got, err)
		}
	}
	for i := range len(text) - 1 {
		for _, damaged := range []string{text[:i], text[:i] + string(text[i]^1) + text[i+1:]} {
			if _, err := ParseToken(damaged); !errors.Is(err, events.ErrUsage) {
				t.Errorf("ParseToken(%q) = %v, want ErrUsage", damaged, err)
			}
		}
	}
}

// An impostor can send the right CA, which is public, but has no certificate from it.
func TestDial_VerifiesTheCA(t *testing.T) {
	ca, node := newCluster(t)
	otherCA, otherNode := newCluster(t)
	for name, c := range map[string]struct {
		ca   []byte
		node *tls.Config
		want error
	}{
		"the cluster":     {ca, node, nil},
		"another cluster": {otherCA, otherNode, events.ErrWrongCluster},
		"an impostor":     {append(otherCA, ca...), otherNode, events.ErrWrongCluster},
	} {
		l, err := tls.Listen("tcp", "127.0.0.1:0", c.node)
		if err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		var received []byte
		wg.Go(func() {
			if conn, err := l.Accept(); err == nil {
				defer conn.Close()
				var w resp.Writer
				w.Bulk(c.ca)
				_, _ = conn.Write(w.Buf)
				received, _ = io.ReadAll(conn)
			}
		})
		conn, err := Dial(t.Context(), newToken(t, ca), l.Addr().String())
		if err == nil {
			conn.Close()
		}
		l.Close()
		wg.Wait()
		if !errors.Is(err, c.want) || string(received) != "*2\r\n$3\r\nDHT\r\n$4\r\nJOIN\r\n" {
			t.Errorf("%s: got %v, want %v; it received %q", name, err, c.want, received)
		}
	}
}

func poll(t *testing.T, r *Relay, p Poll) (pending []Pending) {
	t.Helper()
	body, _ := json.Marshal(p)
	body, err := r.Poll(body)
	if err = errors.Join(err, json.Unmarshal(body, &pending)); err != nil {
		t.Fatal(err)
	}
	return pending
}

// A relay knows the token's ID, but cannot change a request or reuse a reply.
func TestRelay_CannotUseTheToken(t *testing.T) {
	ca, _ := newCluster(t)
	token, relay, granted := newToken(t, ca), new(Relay), 0
	poll(t, relay, Poll{ID: token.ID()})
	forward := func(message []byte) (reply []byte, err error) {
		var wg sync.WaitGroup
		wg.Go(func() { reply, err = relay.Forward(t.Context(), "192.0.2.7:1", message) })
		var pending []Pending
		needs.Until(t, "the request is not relayed", func() bool {
			pending = poll(t, relay, Poll{ID: token.ID()})
			return len(pending) > 0
		})
		answer := token.Answer(pending[0], func(Request) (Grant, error) { granted++; return Grant{CA: ca}, nil })
		poll(t, relay, Poll{ID: token.ID(), Replies: []Reply{answer, answer}})
		wg.Wait()
		return reply, err
	}
	request, _ := token.seal(requestPurpose, Request{Key: []byte("own")})
	reply, err := forward(request)
	var g Grant
	if err != nil || token.open(replyPurpose(request), reply, &g) != nil || string(g.CA) != string(ca) {
		t.Fatalf("got reply %s, %v; want a grant with the CA", reply, err)
	}
	var e envelope
	_ = json.Unmarshal(request, &e)
	e.Body, _ = json.Marshal(Request{Key: []byte("other")})
	forged, _ := json.Marshal(e)
	if _, err := forward(forged); !errors.Is(err, events.ErrRefused) || granted != 1 {
		t.Errorf("a modified request: got %v with %d grants, want ErrRefused and 1", err, granted)
	}
	if token.open(replyPurpose(forged), reply, &g) == nil {
		t.Error("a reply is valid for another request")
	}
	poll(t, relay, Poll{ID: token.ID(), Close: true})
	poll(t, relay, Poll{ID: token.ID()}) // an earlier poll that arrives after the close
	if _, err := relay.Forward(t.Context(), "192.0.2.7:1", request); !errors.Is(err, errNoInvitation) {
		t.Errorf("after the invitation was closed: got %v, want errNoInvitation", err)
	}
}

// A node that has restarted knows an invitation only from the inviter's next poll.
func TestRelay_WaitsForInviterAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		relay := &Relay{Started: time.Now()}
		var wg sync.WaitGroup
		defer wg.Wait()
		for id, want := range map[string]error{"open": nil, "ended": errNoInvitation} {
			wg.Go(func() {
				_, err := relay.Forward(t.Context(), "192.0.2.7:1", fmt.Appendf(nil, `{"id":%q}`, id))
				if !errors.Is(err, want) {
					t.Errorf("%s: got %v, want %v", id, err, want)
				}
			})
		}

		time.Sleep(lease / 2)
		poll(t, relay, Poll{ID: "open"})
		time.Sleep(time.Second)
		for _, p := range poll(t, relay, Poll{ID: "open"}) {
			poll(t, relay, Poll{ID: "open", Replies: []Reply{{Seq: p.Seq, Message: []byte("grant")}}})
		}
	})
}

func TestRelay_LimitsAttempts(t *testing.T) {
	var relay Relay
	attempt := func(from string, want error) {
		t.Helper()
		if _, err := relay.Forward(t.Context(), from, []byte(`{"id":"guess"}`)); !errors.Is(err, want) {
			t.Errorf("from %s: got %v, want %v", from, err, want)
		}
	}
	for i := range maxAttempts {
		attempt(fmt.Sprintf("192.0.2.7:%d", i+1), events.ErrRefused)
		attempt(fmt.Sprintf("[fd00::%d]:1", i+1), events.ErrRefused)
	}
	attempt("192.0.2.7:99", events.ErrBusy)
	attempt("[fd00::99]:1", events.ErrBusy)
	attempt("192.0.2.8:1", events.ErrRefused)
	relay.windowStart = relay.windowStart.Add(-2 * attemptWindow)
	attempt("192.0.2.7:99", events.ErrRefused)
}

// Another machine may have the newcomer's private address.
func TestProbe_NeedsTheNonce(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	addrs, nonce := []string{l.Addr().String()}, strings.Repeat("a", minNonce)
	stop, err := ServeProbes(addrs, nonce)
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	for nonce, want := range map[string]string{nonce: "true", strings.ToUpper(nonce): "false"} {
		body, _ := json.Marshal(Probe{Addrs: addrs, Nonce: nonce})
		if got, err := HandleProbe(body); err != nil || string(got) != want {
			t.Errorf("nonce %s: got %s, %v", nonce, got, err)
		}
	}
}

// requestVia sends a request to a node that replies with the result of relay.
func requestVia(t *testing.T, token Token, relay func(message []byte) []byte) (Grant, error) {
	here, there := net.Pipe()
	var node sync.WaitGroup
	defer node.Wait()
	defer here.Close()
	node.Go(func() {
		command := make([]byte, maxRequest) // a pipe delivers one write whole
		n, _ := there.Read(command)
		lines := bytes.Split(command[:n], []byte("\r\n"))
		var w resp.Writer
		w.Bulk(relay(lines[len(lines)-2]))
		_, _ = there.Write(w.Buf)
	})
	return (&Conn{token: token, conn: here, in: here}).Request(t.Context(), Request{})
}

func TestConn_AcceptsOnlyTheInvitersGrant(t *testing.T) {
	ca, _ := newCluster(t)
	token, other := newToken(t, ca), newToken(t, ca)
	inviter := func(refusal error) func([]byte) []byte {
		return func(message []byte) []byte {
			return token.Answer(Pending{Message: message}, func(Request) (Grant, error) {
				return Grant{ID: "home"}, refusal
			}).Message
		}
	}

	if g, err := requestVia(t, token, inviter(nil)); err != nil || g.ID != "home" {
		t.Errorf("a grant: got %+v, %v", g, err)
	}
	if _, err := requestVia(t, token, inviter(events.ErrRefused)); !errors.Is(err, events.ErrRefused) {
		t.Errorf("a refusal: got %v, want ErrRefused", err)
	}

	_, err := requestVia(t, token, func(message []byte) []byte {
		forged, _ := other.seal(replyPurpose(message), Grant{ID: "forged"})
		return forged
	})
	if !errors.Is(err, errForged) {
		t.Errorf("a grant of the relaying node: got %v, want errForged", err)
	}
}

func TestRelay_InvitationEndsWithItsInviter(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *Relay){
		"closed":    func(t *testing.T, r *Relay) { poll(t, r, Poll{ID: "id", Close: true}) },
		"abandoned": func(*testing.T, *Relay) { time.Sleep(lease + time.Second) },
	} {
		synctest.Test(t, func(t *testing.T) {
			var relay Relay
			poll(t, &relay, Poll{ID: "id"})
			end(t, &relay)
			_, err := relay.Forward(t.Context(), "192.0.2.7:1", []byte(`{"id":"id"}`))
			if !errors.Is(err, errNoInvitation) {
				t.Errorf("%s: got %v, want errNoInvitation", name, err)
			}
		})
	}
}

// A user's token must not take over the login of the machine with the same name, nor the reverse.
func TestToken_Login(t *testing.T) {
	for kind, want := range map[Kind]string{ForUser: "pi", ForNode: "machine-pi"} {
		if got := (Token{Kind: kind, Name: "pi"}).Login(); got != want {
			t.Errorf("a token of kind %c creates %s, want %s", kind, got, want)
		}
	}
}

func TestOnlyCertificates_OmitsTheKey(t *testing.T) {
	ca, _ := newCluster(t)
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte("secret")})
	if got := OnlyCertificates(append(key, ca...)); !bytes.Equal(got, ca) {
		t.Errorf("got %s, want only the certificate", got)
	}
}
