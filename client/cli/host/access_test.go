package host_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/crypto/bcrypt"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/client/monitor"
	"dht/configs"
	"dht/configs/certs"
	"dht/configs/setup"
	"dht/events"
	"dht/nodes/access"
	"dht/nodes/nodetest/needs"
	"dht/nodes/tcp/resp"
)

// securedNode is a one-node cluster with TLS and users.
type securedNode struct {
	*host.Node
	config *configs.Config
	tls    *tls.Config
}

func newSecured(t testing.TB) securedNode {
	t.Helper()
	text := setup.ClusterFile("secured", 1, []setup.Host{{Node: "linux", Address: "127.0.0.1"}})
	freeAddr := func([]byte) []byte { return []byte(needs.Addr(t)) }
	text = regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllFunc(text, freeAddr)
	c, err := setup.Create(filepath.Join(t.TempDir(), "secured"), text)
	if err != nil {
		t.Fatal(err)
	}
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	var users []access.Account
	for _, name := range credentials[2:] {
		user := access.User{Name: name, Role: access.Role(name)}
		if name == "alice" {
			user.Role, user.Keys = access.Writer, []string{"alice/"}
		}
		users = append(users, access.Account{User: user, Hash: string(hash)})
	}
	if err := configs.SaveUsers(c.UsersFile(), users); err != nil {
		t.Fatal(err)
	}
	files, err := certs.Open(c.TLSFolder(), "")
	if err != nil {
		t.Fatal(err)
	}
	self := c.Nodes[0]
	self.Data = t.TempDir()
	n, err := host.Open(t.Context(), host.Options{Config: c, Node: self, AllowFlush: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { hosttest.Close(t, n) })
	return securedNode{n, c, files.Client()}
}

func passwordOf(user string) string {
	if user == "wrong" {
		return "x"
	}
	return "secret"
}

// dialTCP opens a connection and tries to log in as user.
func (l securedNode) dialTCP(t *testing.T, user string) (send func(words ...string) string, closeConn func()) {
	t.Helper()
	conn := l.dialTLS(t)
	return logIn(conn, user), func() { _ = conn.Close() }
}

func (l securedNode) dialTLS(t *testing.T) net.Conn {
	t.Helper()
	conn, err := tls.Dial("tcp", l.TCPAddr().String(), l.tls)
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// logIn tries to log in as user, and returns a function that sends a command over conn.
func logIn(conn net.Conn, user string) (send func(words ...string) string) {
	send = func(words ...string) string {
		var args [][]byte
		for _, word := range words {
			args = append(args, []byte(word))
		}
		_ = conn.SetDeadline(time.Now().Add(needs.Patience))
		reply, err := resp.Once(conn, args...)
		if err != nil {
			return "-" + err.Error()
		}
		return string(reply.Kind) + string(reply.Text)
	}
	if user != "nobody" {
		send("AUTH", user, passwordOf(user))
	}
	return send
}

// TestOpen_RunsElsewhere checks that a cluster directory copied to a second machine cannot start the same node twice.
func TestOpen_RunsElsewhere(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	second := l.config.Nodes[0]
	second.Data = t.TempDir()
	n, err := host.Open(t.Context(), host.Options{Config: l.config, Node: second})
	if !errors.Is(err, events.ErrNameTaken) {
		t.Errorf("a second process: got %v, %v; want name-taken", n, err)
	}
}

// A second process that misses a busy first one would advise moving the first one's data directory.
func TestOpen_RunsElsewhereAndIsBusy(t *testing.T) {
	if testing.Short() {
		t.Skip("outlasts a timeout")
	}
	t.Parallel()
	l := newSecured(t)
	files, err := certs.Open(l.config.TLSFolder(), "linux")
	if err != nil {
		t.Fatal(err)
	}
	busy, err := tls.Listen("tcp", "127.0.0.1:0", files.Server())
	if err != nil {
		t.Fatal(err)
	}

	var serving sync.WaitGroup
	defer serving.Wait()
	defer busy.Close()
	serving.Go(func() {
		if conn, err := busy.Accept(); err == nil {
			defer conn.Close()
			time.Sleep(1500 * time.Millisecond) // the slowness under test, longer than an ordinary start waits
			_, _ = io.Copy(io.Discard, conn)    // the first read answers the handshake
		}
	})

	second := l.config.Nodes[0]
	second.Data = t.TempDir()
	second.TCP = busy.Addr().String()
	n, err := host.Open(t.Context(), host.Options{Config: l.config, Node: second})
	if !errors.Is(err, events.ErrNameTaken) {
		t.Errorf("a second process: got %v, %v; want name-taken", n, err)
	}
}

// TestAccess_OrdinaryTLS checks that a program needs only ca.pem and a password, with standard host name verification.
func TestAccess_OrdinaryTLS(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	authority, err := os.ReadFile(filepath.Join(l.config.TLSFolder(), "ca.pem"))
	if err != nil {
		t.Fatal(err)
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(authority)
	o := client.Options{Servers: []string{l.NATSAddr()}, TLS: &tls.Config{RootCAs: trusted}, User: "writer",
		Password: "secret", Timeout: needs.Patience}
	overBus, err := client.Connect(o)
	if err != nil {
		t.Fatal(err)
	}
	defer overBus.Close()
	overTCP, err := client.ConnectTCP(t.Context(), l.TCPAddr().String(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer overTCP.Close()
	for _, c := range []*client.Client{overBus, overTCP} {
		if _, err := c.Put(t.Context(), []byte("key"), nil); err != nil {
			t.Error(err)
		}
	}
}

// TestAccess_Pipelined checks that commands sent before a successful login are not executed.
func TestAccess_Pipelined(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	conn, err := tls.Dial("tcp", l.TCPAddr().String(), l.tls)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, _ = io.WriteString(conn, "SET x 1\r\nAUTH writer wrong\r\nSET x 2\r\nAUTH writer secret\r\nGET x\r\nQUIT\r\n")
	got, err := io.ReadAll(conn)
	if err != nil {
		t.Fatal(err)
	}
	want := "-NOAUTH Authentication required.\r\n-WRONGPASS invalid username-password pair or user is disabled.\r\n" +
		"-NOAUTH Authentication required.\r\n+OK\r\n$-1\r\n+OK\r\n"
	if string(got) != want {
		t.Errorf("got %q, want the SETs to be rejected", got)
	}
}

// TestAccess_UserRemoved checks that a removed user's open connections are closed.
func TestAccess_UserRemoved(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	l := newSecured(t)
	conn := l.dialTLS(t)
	defer conn.Close()
	send := logIn(conn, "writer")
	if got := send("SET", "x", "1"); got != "+OK" {
		t.Fatalf("before the removal: got %s, want +OK", got)
	}
	nc, err := nats.Connect(l.NATSAddr(), nats.Secure(l.tls), nats.UserInfo("writer", "secret"),
		nats.ReconnectWait(10*time.Millisecond),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if err := setup.RemoveUser(l.config, "writer"); err != nil {
		t.Fatal(err)
	}
	later := time.Now().Add(time.Minute)
	if err := os.Chtimes(l.config.UsersFile(), later, later); err != nil {
		t.Fatal(err)
	}
	needs.Until(t, "the NATS connection stays open", nc.IsClosed) // its reconnect is rejected

	_ = conn.SetDeadline(time.Now().Add(needs.Patience))
	reply, err := resp.Once(conn, []byte("SET"), []byte("x"), []byte("2"))
	var broken *net.OpError // a reset, or a broken pipe
	closed := errors.Is(err, io.EOF) || errors.As(err, &broken)
	if !closed || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("after the removal: got %q, %v; want a closed connection", reply.Text, err)
	}
}

// TestAccess_Monitor checks that a monitor, which may not subscribe to requests, sees them through the answer events.
func TestAccess_Monitor(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	conn, err := client.Dial(l.optionsOf("monitor"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	filter, err := monitor.NewFilter(events.NewSubjects(""), "")
	if err != nil {
		t.Fatal(err)
	}
	send, closeConn := l.dialTCP(t, "writer")
	defer closeConn()
	ctx, stop := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	writing.Go(func() {
		// Nodes start publishing after a moment.
		for again := time.NewTicker(20 * time.Millisecond); ctx.Err() == nil; <-again.C {
			send("SET", "x", "1")
		}
	})
	seen := errors.New("seen")
	err = monitor.Watch(ctx, conn, filter, 0, func(line monitor.Line) error {
		if line.Op == events.OpPut && string(line.Key) == "x" && len(line.Answers) == 1 {
			return seen
		}
		return nil
	})
	stop()
	writing.Wait()
	if !errors.Is(err, seen) {
		t.Errorf("the monitor showed no put: %v", err)
	}
}

// TestAccess_PlainPage: http:// on a TLS port redirects to https://, and the body explains it in JSON.
func TestAccess_PlainPage(t *testing.T) {
	l := newSecured(t)
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, strings.Replace(l.PageURL(), "https", "http", 1), nil)
	if err != nil {
		t.Fatal(err)
	}
	answer, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if to := answer.Header.Get("Location"); answer.StatusCode != http.StatusTemporaryRedirect || to != l.PageURL() {
		t.Errorf("%s to %q, want a redirect to HTTPS", answer.Status, to)
	}
	var got struct{ Error, Code string }
	err = json.NewDecoder(answer.Body).Decode(&got)
	if err != nil || !strings.Contains(got.Error, "TLS") || got.Code != "bad-request" {
		t.Errorf("%s: %+v, %v", answer.Status, got, err)
	}
}

// TestAccess_WatchValues checks that changes carry values only for users that may read them.
func TestAccess_WatchValues(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	if _, err := l.connect(t, "monitor").WatchWith(t.Context(), client.WatchOptions{Values: 10}); !errors.Is(err, events.ErrPermission) {
		t.Errorf("a monitor watches values: got %v, want a permission error", err)
	}
	changes, err := l.connect(t, "alice").WatchWith(t.Context(), client.WatchOptions{Values: 10})
	if err != nil {
		t.Fatal(err)
	}
	writer := l.connect(t, "writer")
	for _, key := range []string{"bob/x", "alice/x", "alice/x"} {
		if _, err := writer.Put(t.Context(), []byte(key), []byte("of "+key)); err != nil {
			t.Fatal(err)
		}
	}
	seen := 0
	for change, err := range hosttest.SkipDoubts(changes) {
		if err != nil || string(change.Value) != "of alice/x" {
			t.Errorf("alice sees %q of %q, %v; want only her own key", change.Value, change.Key, err)
		}
		if seen++; seen == 2 {
			break
		}
	}
}

// TestAccess_LeaksNoSecrets checks that the status has no http:// link, through which an attacker could prompt for the
// password, and that the connection list has no inbox subject, to which forged answers could be sent.
func TestAccess_LeaksNoSecrets(t *testing.T) {
	t.Parallel()
	l := newSecured(t)
	browser := &http.Client{Transport: &http.Transport{TLSClientConfig: l.tls}}
	defer browser.CloseIdleConnections()
	for path, secret := range map[string]string{"v1/status": "http://", "nats/connz?subs=1": "_INBOX"} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, l.PageURL()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.SetBasicAuth("admin", "secret")
		answer, err := browser.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		text, err := io.ReadAll(answer.Body)
		if err != nil || answer.StatusCode != http.StatusOK || strings.Contains(string(text), secret) {
			t.Errorf("%s: %s %v, %s", path, answer.Status, err, text)
		}
	}
}
