package host_test

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/client"
	"dht/client/cli/host"
	"dht/client/cli/host/hosttest"
	"dht/configs"
	"dht/events/sameuser"
	"dht/nodes/nodetest/needs"
)

// openWithoutLogins starts a node with every port for clients. It returns the node, and a function that reads its log.
func openWithoutLogins(t *testing.T, o host.Options) (*host.Node, func() string) {
	t.Helper()
	if guard, _ := sameuser.New(needs.Logger(t)); guard == nil {
		needs.Missing(t, "this system does not show the owners of connections")
	}

	o.Node = configs.Node{Name: "a", Rule: "otherwise", Data: t.TempDir(),
		Bus: needs.Addr(t), TCP: needs.Addr(t), HTTP: needs.Addr(t)}
	o.Config = &configs.Config{File: "the test", Name: "own", Epoch: 1, Copies: 1, Nodes: []configs.Node{o.Node}}
	log, err := os.Create(t.TempDir() + "/log")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	o.Logger = slog.New(slog.NewTextHandler(log, nil))

	n, err := host.Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { hosttest.Close(t, n) })
	return n, func() string {
		text, _ := os.ReadFile(log.Name())
		return string(text)
	}
}

// exchange sends a request, and returns the replies up to the line that has last, or until the connection ends.
func exchange(t *testing.T, dialer nats.CustomDialer, addr, request, last string) (replies string) {
	t.Helper()
	conn, err := dialer.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(needs.Patience))

	_, _ = io.WriteString(conn, request)
	for lines := bufio.NewReader(conn); !strings.Contains(replies, last) && err == nil; {
		var line string
		line, err = lines.ReadString('\n')
		replies += strings.Replace(line, "\r", "", 1)
	}
	return replies
}

func TestNode_ServesOnlyItsOwnUser(t *testing.T) {
	t.Parallel()
	other := needs.OtherUser(t)
	for _, insecure := range []bool{false, true} {
		redis := needs.Addr(t)
		n, log := openWithoutLogins(t, host.Options{Insecure: insecure, Redis: redis})
		bus := strings.TrimPrefix(n.NATSAddr(), "nats://")
		web := strings.Trim(strings.TrimPrefix(n.PageURL(), "http:"), "/")
		get := func(path string) string {
			return fmt.Sprintf("GET %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", path, web)
		}

		const reason = "the client belongs to another user; without logins"
		for _, test := range []struct{ addr, request, served, refused string }{
			{bus, "CONNECT {}\r\nPING\r\n", "PONG", "Authorization Violation"},
			{n.TCPAddr().String(), "PING\r\n", "+PONG", "-DENIED " + reason},
			{redis, "PING\r\n", "+PONG", "-DENIED " + reason},
			{web, get("/v1/keys/k"), "404 Not Found", reason},
			{web, get("/metrics"), "200 OK", "403 Forbidden"},
			{web, get("/healthz"), "200 OK", "200 OK"},
			{web, get("/readyz"), "200 OK", "200 OK"},
		} {
			needs.Until(t, "the owner's "+test.request, func() bool {
				return strings.Contains(exchange(t, new(net.Dialer), test.addr, test.request, test.served), test.served)
			})

			want := test.refused
			if insecure {
				want = test.served
			}
			got := exchange(t, other, test.addr, test.request, test.served)
			if !strings.Contains(got, want) || strings.Contains(got, test.served) != (want == test.served) {
				t.Errorf("insecure=%t: another user's %q got %q, want %q", insecure, test.request, got, want)
			}
		}

		if logged := strings.Contains(log(), reason); logged == insecure {
			t.Errorf("insecure=%t: the log is\n%s", insecure, log())
		}
	}
}

// A login decides where there is one, whichever user of the machine has connected.
func TestNode_WithUsersServesOtherUsers(t *testing.T) {
	t.Parallel()
	other := needs.OtherUser(t)
	l := newSecured(t)
	conn, err := other.Dial("tcp", l.TCPAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	config := l.tls.Clone()
	config.ServerName = cmp.Or(config.ServerName, "127.0.0.1")
	if got := logIn(tls.Client(conn, config), "writer")("SET", "k", "v"); got != "+OK" {
		t.Errorf("got %q, want +OK", got)
	}
}

func TestConnect_ExplainsAnotherUsersNode(t *testing.T) {
	t.Parallel()
	other := needs.OtherUser(t)
	n, _ := openWithoutLogins(t, host.Options{})

	_, err := client.Connect(client.Options{Servers: []string{n.NATSAddr()}, Timeout: needs.Patience,
		NATS: []nats.Option{nats.SetCustomDialer(other)}})
	if err == nil || !strings.Contains(err.Error(), "belongs to another user of this machine") {
		t.Errorf("got %v, want the reason", err)
	}
}

// heldListener accepts no connection until release is closed.
type heldListener struct {
	net.Listener
	release chan struct{}
}

func (l heldListener) Accept() (net.Conn, error) {
	<-l.release
	return l.Listener.Accept()
}

func TestNode_LogsTheDroppedWriteOfAClosedClient(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	held := heldListener{listener, make(chan struct{})}
	n, log := openWithoutLogins(t, host.Options{TCP: held})

	// A probe of the port, and a handshake that was given up, must not use up the warning.
	var writer net.Addr
	for _, request := range []string{"", "*2\r\n$3\r\nDHT\r\n$4\r\ninfo\r\n", "SET k v\r\n"} {
		conn, err := net.Dial("tcp", listener.Addr().String())
		if err != nil {
			t.Error(err)
			break
		}
		_, _ = io.WriteString(conn, request)
		conn.Close()
		writer = conn.LocalAddr()
	}
	close(held.release)

	needs.Until(t, "the log names the writer", func() bool {
		return strings.Contains(log(), fmt.Sprint("client=", writer)) && strings.Contains(log(), "has closed")
	})
	if got := exchange(t, new(net.Dialer), n.TCPAddr().String(), "EXISTS k\r\n", "\n"); got != ":0\n" {
		t.Errorf("EXISTS k = %q, want 0", got)
	}
}
