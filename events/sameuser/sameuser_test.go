package sameuser

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
)

// TestMain lets the test binary act as a client in another process. It prints its address, and waits for stdin to end.
func TestMain(m *testing.M) {
	addr := os.Getenv("SAMEUSER_DIAL")
	if addr == "" {
		m.Run()
		return
	}
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		panic(err)
	}
	defer conn.Close()
	fmt.Println(conn.LocalAddr())
	_, _ = io.Copy(io.Discard, os.Stdin)
}

// clientPID is the process that acts as a client, or 0.
var clientPID atomic.Int64

// eachMethod runs test with each method that works on this system.
func eachMethod(t *testing.T, test func(*testing.T, *Guard)) {
	for i, m := range testedMethods() {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			g, err := newGuard([]method{m}, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Skip(selfTest(m))
			}
			test(t, g)
		})
	}
}

func listen(t *testing.T, addr string) net.Addr {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Skip(err) // a machine may lack IPv6
	}
	t.Cleanup(func() { l.Close() })
	return l.Addr()
}

func dial(t *testing.T, server net.Addr) *net.TCPConn {
	t.Helper()
	conn, err := net.DialTCP("tcp", nil, server.(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestMethods_OwnClient(t *testing.T)     { testOwnClient(t, "127.0.0.1:0") }
func TestMethods_OwnClientIPv6(t *testing.T) { testOwnClient(t, "[::1]:0") }

func testOwnClient(t *testing.T, addr string) {
	eachMethod(t, func(t *testing.T, g *Guard) {
		server, other := listen(t, addr), listen(t, addr)
		conn := dial(t, server)
		if err := g.Check(server, conn.LocalAddr()); err != nil {
			t.Error(err)
		}

		if g.Check(other, conn.LocalAddr()) == nil || g.Check(server, other) == nil {
			t.Error("admitted a connection of which only one end matches")
		}
		if g.Check((*net.TCPAddr)(nil), server) == nil {
			t.Error("took a listener for the client of an unknown address")
		}
	})
}

// The self-test cannot show that a method sees beyond its own process.
func TestMethods_OtherProcess(t *testing.T) {
	eachMethod(t, func(t *testing.T, g *Guard) {
		server := listen(t, "127.0.0.1:0")
		self, _ := os.Executable()
		cmd := exec.Command(self)
		cmd.Env = append(os.Environ(), "SAMEUSER_DIAL="+server.String())
		stdin, _ := cmd.StdinPipe()
		stdout, _ := cmd.StdoutPipe()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		clientPID.Store(int64(cmd.Process.Pid))
		defer clientPID.Store(0)
		defer cmd.Wait()
		defer stdin.Close()

		line, _ := bufio.NewReader(stdout).ReadString('\n')
		client := net.TCPAddrFromAddrPort(netip.MustParseAddrPort(strings.TrimSpace(line)))
		if err := g.Check(server, client); err != nil {
			t.Error(err)
		}
	})
}

func TestNewGuard_UsesTheFirstMethodThatWorks(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	broken := func(_, _ netip.AddrPort) error { return errors.ErrUnsupported }
	calls := 0
	works := func(_, _ netip.AddrPort) error {
		calls++
		return nil
	}

	_, err := newGuard([]method{broken}, log)
	if err == nil || !strings.Contains(err.Error(), "dht init, or pass --insecure") {
		t.Errorf("without a method: got %v, want an error that names both remedies", err)
	}

	g, err := newGuard([]method{broken, works, broken}, log)
	if err != nil {
		t.Fatal(err)
	}
	addr := listen(t, "127.0.0.1:0")
	if err := g.Check(addr, addr); err != nil || calls != 2 {
		t.Errorf("got %v after %d calls, want the method that has passed the self-test", err, calls)
	}

	if err := (*Guard)(nil).Check(addr, addr); err != nil {
		t.Errorf("without a guard: %v", err)
	}
	g.lookUp = broken
	if err := g.Check(addr, addr); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("after a failed look-up: got %v, want a refusal", err)
	}
	if err := g.Check(&net.UnixAddr{Net: "unix"}, &net.UnixAddr{Net: "unix"}); err != nil {
		t.Errorf("a Unix socket: %v", err)
	}
}

func TestGuard_ReportsEachCauseOnce(t *testing.T) {
	var log bytes.Buffer
	works := func(_, _ netip.AddrPort) error { return nil }
	g, err := newGuard([]method{works}, slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}

	for _, cause := range []error{ErrOtherUser, ErrOtherUser, errNoSocket, errNoSocket} {
		g.Report(&net.TCPAddr{}, &net.TCPAddr{}, cause)
	}
	if text := log.String(); strings.Count(text, "WARN") != 2 || !strings.Contains(text, "has closed") {
		t.Errorf("want one warning for each cause, got:\n%s", text)
	}
}
