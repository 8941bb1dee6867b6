package local

import (
	"errors"
	"net"
	"net/netip"
	"runtime"
	"strconv"
	"syscall"
	"testing"

	"dht/nodes/nodetest/needs"
)

func freeWildcardPort(t *testing.T) string {
	t.Helper()
	probe, err := net.Listen("tcp6", "[::1]:0")
	if err != nil {
		t.Skip("this machine has no IPv6")
	}
	probe.Close()

	return strconv.Itoa(int(netip.MustParseAddrPort(needs.Addr(t)).Port()))
}

func TestWildcard_AcceptsBothFamilies(t *testing.T) {
	port := freeWildcardPort(t)
	listener, err := Listen("0.0.0.0:" + port)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if got := listener.Addr().String(); got != "0.0.0.0:"+port {
		t.Errorf("it listens on %s, which includes global IPv6 addresses", got)
	}

	for _, host := range []string{"127.0.0.1", "::1"} {
		client, err := net.Dial("tcp", net.JoinHostPort(host, port))
		if err != nil {
			t.Fatal(err)
		}
		conn, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
		client.Close()
	}

	listener.Close()
	if _, err := listener.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("after Close, Accept returns %v", err)
	}
}

func TestWildcard_FailsIfIPv6PortIsTaken(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has another error number")
	}
	port := freeWildcardPort(t)
	other, err := net.Listen("tcp6", "[::1]:"+port)
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()

	if _, err := Listen("0.0.0.0:" + port); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("got %v, want EADDRINUSE", err)
	}
}
