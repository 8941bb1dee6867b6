package broker_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"dht/broker"
	"dht/events/sameuser"
	"dht/nodes/nodetest/needs"
)

func newGuard(t *testing.T) *sameuser.Guard {
	t.Helper()
	guard, err := sameuser.New(needs.Logger(t))
	if guard == nil {
		needs.Missing(t, "this system does not show the owners of connections: ", err)
	}
	return guard
}

func TestGuard_EveryListener(t *testing.T) {
	t.Parallel()
	other := needs.OtherUser(t)
	hub, webSocket := needs.Addr(t), "ws://"+needs.Addr(t)
	b := open(t, broker.Options{Name: "a", Cluster: "c", Hub: hub, Guard: newGuard(t)})
	open(t, broker.Options{Name: "b", Hub: webSocket, Guard: newGuard(t)})

	for _, url := range []string{b.URL(), webSocket} {
		own, err := nats.Connect(url, nats.Timeout(needs.Patience))
		if err != nil {
			t.Errorf("the owner on %s: %v", url, err)
		}
		defer own.Close()

		conn, err := nats.Connect(url, nats.SetCustomDialer(other), nats.Timeout(needs.Patience))
		if conn.Close(); !errors.Is(err, nats.ErrAuthorization) {
			t.Errorf("another user on %s: got %v, want %v", url, err, nats.ErrAuthorization)
		}
	}

	for _, addr := range []string{b.RouteAddr().String(), hub} {
		conn, err := other.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(needs.Patience))
		fmt.Fprint(conn, "CONNECT {\"name\":\"stranger\",\"cluster\":\"c\"}\r\n")
		if got, _ := io.ReadAll(conn); !strings.Contains(string(got), "Authorization Violation") {
			t.Errorf("another user's server on %s got %q, want a refusal", addr, got)
		}
	}
}

func TestGuard_AdmitsOwnServers(t *testing.T) {
	t.Parallel()
	for _, scheme := range []string{"", "ws://"} {
		hub := scheme + needs.Addr(t)
		a := open(t, broker.Options{Name: "a", Cluster: "c", Hub: hub, Guard: newGuard(t)})
		routes := []string{a.RouteAddr().String()}
		b := open(t, broker.Options{Name: "b", Cluster: "c", Routes: routes, Guard: newGuard(t)})
		leaf := open(t, broker.Options{Name: "leaf", Hubs: []string{hub}, Guard: newGuard(t)})
		awaitRoundTrip(t, leaf, b, "ask")
	}
}

// A reload checks every client again, also one whose socket is closed while its messages are still unread.
func TestGuard_ReloadKeepsAdmittedClients(t *testing.T) {
	t.Parallel()
	other := needs.OtherUser(t)
	b := open(t, broker.Options{Name: "a", Cluster: "c", Guard: newGuard(t)})
	conn, err := net.Dial("tcp", strings.TrimPrefix(b.URL(), "nats://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	lines := bufio.NewScanner(conn)
	ping := func(before string) {
		t.Helper()
		fmt.Fprint(conn, before+"PING\r\n")
		for lines.Scan() {
			if lines.Text() == "PONG" {
				return
			}
		}
		t.Fatal("the connection has ended: ", lines.Err())
	}
	ping("CONNECT {}\r\n")

	// A change of the socket's owner fails a second check too, and leaves the connection usable.
	raw, _ := conn.(*net.TCPConn).SyscallConn()
	_ = raw.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), int(other), -1) })
	if err := errors.Join(err, b.Advertise("localhost")); err != nil {
		t.Fatal(err)
	}
	ping("")
}
