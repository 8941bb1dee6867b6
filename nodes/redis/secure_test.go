package redis_test

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/bcrypt"

	"dht/configs/certs"
	"dht/nodes/access"
	"dht/nodes/nodetest"
	"dht/nodes/nodetest/needs"
	"dht/nodes/redis/redistest"
)

// secureServer is a node with TLS and users. Each user has its role as its name, and the password "secret".
type secureServer struct {
	*redistest.Server
	addr  string
	users *access.Users
	tls   *tls.Config // for clients
}

func serveSecurely(t *testing.T, o redistest.Options) secureServer {
	t.Helper()
	forClients := requireLogins(t, &o)
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	s := serveAt(t, "127.0.0.1:0", c.Nodes["linux"], o)
	return secureServer{s, s.Addr().String(), o.Users, forClients}
}

// requireLogins adds TLS and the users of a [secureServer] to o, and returns the TLS configuration for clients.
func requireLogins(t *testing.T, o *redistest.Options) *tls.Config {
	t.Helper()
	dir := t.TempDir()
	authority, err := certs.OpenAuthority(dir, "test")
	if err == nil {
		_, err = authority.Issue("linux", nil)
	}
	node, errNode := certs.Open(dir, "linux")
	client, errClient := certs.Open(dir, "")
	hash, errHash := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err := errors.Join(err, errNode, errClient, errHash); err != nil {
		t.Fatal(err)
	}
	o.TLS, o.Users = node.Server(), access.NewUsers(logins(string(hash), access.Reader, access.Writer, access.Admin))
	return client.Client()
}

func logins(hash string, roles ...access.Role) (list []access.Account) {
	for _, role := range roles {
		list = append(list, access.Account{Name: string(role), Role: role, Hash: hash})
	}
	return list
}

// connect returns a connection that is logged in as user, or not logged in if user is empty.
func (s secureServer) connect(t *testing.T, user access.Role) *rawClient {
	t.Helper()
	conn, err := tls.Dial("tcp", s.addr, s.tls)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(time.Minute)) // generous, for busy machines
	v := &rawClient{t, conn, bufio.NewReader(conn)}
	if user != "" {
		v.want("AUTH "+string(user)+" secret", "+OK\r\n")
	}
	return v
}

// A slow but steady reader gets all its replies over TLS. A record that is only partly written when a write times out
// is completed later.
func TestSecure_SlowButSteady(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	synctest.Test(t, readSlowlyOverTLS)
}

func readSlowlyOverTLS(t *testing.T) {
	const slow = time.Second
	o := redistest.Options{ClientTimeout: slow}
	forClients := requireLogins(t, &o)
	conn := tls.Client(serveInMemory(t, o).connect(t).Conn, forClients)
	v := &rawClient{t, conn, bufio.NewReader(conn)}
	v.want("AUTH writer secret", "+OK\r\n")

	v.send(command("SET", "l1", string(large)))
	v.reply()
	const count = 12
	v.send(strings.Repeat("GET l1\r\n", count))
	want := count * len(fmt.Sprintf("$%d\r\n%s\r\n", len(large), large))
	v.readSteadily(want, 512<<10, slow/10)
	v.want("PING", "+PONG\r\n")
}

// A client that does not authenticate may send little, and not for long.
func TestSecure_PreAuthLimits(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	s := serveSecurely(t, redistest.Options{ClientTimeout: 3 * time.Second}) // a third of it is for authentication
	for _, line := range []string{"RESET", "AUTH reader wrong", "HELLO 3", "GET x"} {
		burst, steady := s.connect(t, ""), s.connect(t, "")
		burst.send(strings.Repeat(line+"\r\n", 100))
		if text, err := io.ReadAll(burst.in); err != nil || strings.Count(string(text), "\r\n") > 20 {
			t.Errorf("%s got %d replies, %v; want at most 20 and a disconnect",
				line, strings.Count(string(text), "\r\n"), err)
		}
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		sent := 0
		for ; sent < 14; sent++ {
			<-tick.C
			if _, err := io.WriteString(steady.Conn, line+"\r\n"); err != nil {
				break
			}
			if _, err := steady.in.ReadString('\n'); err != nil {
				break
			}
		}
		if sent == 14 {
			t.Errorf("a client that keeps sending %s without logging in was not disconnected", line)
		}
	}
}

// MONITOR ends when its user is removed.
func TestSecure_MonitorRemoved(t *testing.T) {
	t.Parallel()
	s := serveSecurely(t, redistest.Options{})
	v := s.connect(t, access.Admin)
	v.want("MONITOR", "+OK\r\n")
	writer := s.connect(t, access.Writer)
	remaining, err := s.users.LogIn(t.Context(), "", "writer", "secret")
	if err != nil {
		t.Fatal(err)
	}
	s.users.Replace([]access.Account{*remaining})
	writer.send("PING secret\r\n")
	writer.reply()
	if text, err := io.ReadAll(v.in); err != nil || strings.Contains(string(text), "secret") {
		t.Errorf("the removed user's monitor got %q, %v; want a disconnect", text, err)
	}
}

// RESET logs the user out, as in Redis. Pools send it before they reuse a connection.
func TestSecure_ResetForgetsTheUser(t *testing.T) {
	t.Parallel()
	v := serveSecurely(t, redistest.Options{}).connect(t, access.Reader)
	v.want("RESET", "+RESET\r\n")
	v.want("GET x", "-NOAUTH Authentication required.\r\n")
}

// The node disconnects a client that announces an oversized TLS handshake, without waiting for the rest.
func TestSecure_LongHandshake(t *testing.T) {
	conn, err := net.Dial("tcp", serveSecurely(t, redistest.Options{ClientTimeout: time.Hour}).addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	const announced = 60_000
	part := make([]byte, 10_000)
	head := []byte{0x16, 3, 1, byte(len(part) >> 8), byte(len(part) & 0xff)}
	copy(part, []byte{1, 0, announced >> 8, announced & 0xff})
	_, _ = conn.Write(append(head, part...))
	_ = conn.SetReadDeadline(time.Now().Add(needs.Patience))
	if _, err := io.ReadAll(conn); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the node is waiting for the rest of the handshake")
	}
}
