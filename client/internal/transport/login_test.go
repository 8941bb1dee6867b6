package transport

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/events"
	"dht/nodes/nodetest/needs"
)

// A busy machine may take so long to verify a password that its server pings the client first.
func TestDialNATS_SlowLogin(t *testing.T) {
	t.Parallel()
	var logins atomic.Int32
	dialed := make(chan struct{})
	authenticate := func(broker.Credentials) (broker.Permissions, error) {
		if logins.Add(1) == 1 {
			<-dialed
		}
		return broker.Permissions{}, nil
	}
	b, err := broker.Open(t.Context(), broker.Options{Name: "pi", Listen: "127.0.0.1:0", Authenticate: authenticate})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	defer close(dialed)

	options := []nats.Option{nats.UserInfo("shop", "secret"), nats.Timeout(needs.Patience)}
	conn, err := DialNATS(t.Context(), []string{b.URL()}, options, needs.Patience)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}

// A server announces the old address of a machine that has moved. That must not hide why it has rejected the client.
func TestDialNATS_WrongPasswordAndStaleAddress(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer l.Close()
	stale := needs.Addr(t)
	wg.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			fmt.Fprintf(conn, "INFO {\"auth_required\":true,\"connect_urls\":[%q]}\r\n", stale)
			for lines := bufio.NewScanner(conn); lines.Scan(); {
				if lines.Text() == "PING" {
					fmt.Fprint(conn, "-ERR 'Authorization Violation'\r\n")
				}
			}
			conn.Close()
		}
	})
	_, err = DialNATS(t.Context(), []string{l.Addr().String()}, []nats.Option{nats.Timeout(time.Minute)}, time.Minute)
	if !errors.Is(err, events.ErrPermission) {
		t.Errorf("got %v, want %v", err, events.ErrPermission)
	} else if text := err.Error(); !strings.Contains(text, "Options.User") || strings.Contains(text, "NATS_USER") {
		t.Errorf("got %q, want advice on what the library reads", text)
	}
}

func TestURLLogin(t *testing.T) {
	for servers, want := range map[string]string{
		"nats://bob:secret@pi:4222":          "bob secret",
		" bob:a%2Fb%2C@pi":                   "bob a/b,",
		"mac,tls://bob:secret@pi,phone":      "bob secret",
		"bob:secret@pi,bob:secret@mac":       "bob secret",
		"bob:secret@pi,ada:secret@mac":       " ",
		"bob:secret@pi,bob:other@mac":        " ",
		"nats://token@pi":                    " ",
		"nats://pi,nats://bob:secret@mac:x,": " ",
	} {
		if user, password := URLLogin([]string{servers}); user+" "+password != want {
			t.Errorf("%s: got %q and %q, want %q", servers, user, password, want)
		}
	}
}

func TestDialNATS_LoginInURL(t *testing.T) {
	t.Parallel()
	authenticate := func(c broker.Credentials) (broker.Permissions, error) {
		if c.User != "bob" || c.Password != "secret" {
			return broker.Permissions{}, events.ErrPermission
		}
		return broker.Permissions{}, nil
	}
	b, err := broker.Open(t.Context(), broker.Options{Name: "pi", Listen: "127.0.0.1:0", Authenticate: authenticate})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	dial := func(login string) (*nats.Conn, error) {
		options := []nats.Option{nats.UserInfo("admin", "other"), nats.Timeout(needs.Patience)}
		server := strings.Replace(b.URL(), "://", "://"+login+"@", 1)
		return DialNATS(t.Context(), []string{server}, options, needs.Patience)
	}

	conn, err := dial("bob:secret")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if inbox := conn.NewInbox(); !strings.HasPrefix(inbox, "_INBOX.bob.") {
		t.Errorf("the inbox is %s, which bob may not read", inbox)
	}

	if _, err := dial("bob:hunter2"); !errors.Is(err, ErrURLLogin) || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v, want %v without the password", err, ErrURLLogin)
	}
}
