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
	"time"

	"golang.org/x/crypto/bcrypt"

	"dht/configs/certs"
	"dht/nodes/access"
	"dht/nodes/nodetest"
	"dht/nodes/redis/redistest"
)

// secure is a node that speaks TLS and has users, each with its role as name and "secret" as password.
type secure struct {
	*redistest.Server
	addr  string
	users *access.Users
	tls   *tls.Config // of clients
}

func serveSecurely(t *testing.T, o redistest.Options) secure {
	t.Helper()
	folder := t.TempDir()
	authority, err := certs.OpenAuthority(folder, "test")
	if err == nil {
		_, err = authority.Issue("linux", nil)
	}
	node, errNode := certs.Open(folder, "linux")
	client, errClient := certs.Open(folder, "")
	hash, errHash := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err := errors.Join(err, errNode, errClient, errHash); err != nil {
		t.Fatal(err)
	}
	o.TLS, o.Users = node.Server(), access.NewUsers(logins(string(hash), access.Reader, access.Writer, access.Admin))
	c := nodetest.NewCluster(t, nodetest.Three(1, 1))
	s := serveAt(t, "127.0.0.1:0", c.Nodes["linux"], o)
	return secure{s, s.Addr().String(), o.Users, client.Client()}
}

func logins(hash string, roles ...access.Role) (list []access.Account) {
	for _, role := range roles {
		list = append(list, access.Account{User: access.User{Name: string(role), Role: role}, Hash: hash})
	}
	return list
}

// connect returns a connection on which user has logged in; on which nobody has, where it is empty.
func (s secure) connect(t *testing.T, user access.Role) *rawClient {
	t.Helper()
	conn, err := tls.Dial("tcp", s.addr, s.tls)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(time.Minute)) // for a machine that is busy
	v := &rawClient{t, conn, bufio.NewReader(conn)}
	if user != "" {
		v.want("AUTH "+string(user)+" secret", "+OK\r\n")
	}
	return v
}

// A client that reads more slowly than the node writes gets all of it, encrypted as it is: part of a record that does
// not go out in time stays to be sent.
func TestSecure_SlowButSteady(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long")
	}
	t.Parallel()
	const slow = time.Second // while the client's window is closed the system tries it more and more seldom
	v := serveSecurely(t, redistest.Options{ClientTimeout: slow}).connect(t, access.Writer)
	v.send(command("SET", "l1", string(large)))
	v.reply()
	const count = 12
	v.send(strings.Repeat("GET l1\r\n", count))
	want := count * len(fmt.Sprintf("$%d\r\n%s\r\n", len(large), large))
	v.takeSteadily(want, 512<<10, slow/10)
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
		many, steady := s.connect(t, ""), s.connect(t, "")
		many.send(strings.Repeat(line+"\r\n", 100))
		if text, err := io.ReadAll(many.in); err != nil || strings.Count(string(text), "\r\n") > 20 {
			t.Errorf("%s is answered %d times: %v", line, strings.Count(string(text), "\r\n"), err)
		}
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		said := 0
		for ; said < 14; said++ {
			<-tick.C
			if _, err := io.WriteString(steady.Conn, line+"\r\n"); err != nil {
				break
			}
			if _, err := steady.in.ReadString('\n'); err != nil {
				break
			}
		}
		if said == 14 {
			t.Errorf("who says %s now and then stays", line)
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
	s.users.Replace(nil)
	writer.send("PING secret\r\n")
	writer.reply()
	if text, err := io.ReadAll(v.in); err != nil || strings.Contains(string(text), "secret") {
		t.Errorf("it is shown %q, %v", text, err)
	}
}

// RESET leaves nobody logged in, as Redis has it: pools say it before somebody else gets the connection.
func TestSecure_ResetForgetsTheUser(t *testing.T) {
	t.Parallel()
	v := serveSecurely(t, redistest.Options{}).connect(t, access.Reader)
	v.want("RESET", "+RESET\r\n")
	v.want("GET x", "-NOAUTH Authentication required.\r\n")
}

// A handshake is short. The node neither waits for a long one nor keeps it.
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
	_ = conn.SetReadDeadline(time.Now().Add(20 * time.Second))
	if _, err := io.ReadAll(conn); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the node waits for the rest")
	}
}
