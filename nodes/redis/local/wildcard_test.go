package local

import (
	"errors"
	"fmt"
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

func TestParseIPv6Table(t *testing.T) {
	got := parseIPv6Table("fd000db8000000000000000000000001 02 40 00 80     eth0\n" +
		"fe800000000000000000000000000002 1a3 40 20 80 veth0123456789a\n\n")
	if want := "[fd00:db8::1 fe80::2%veth0123456789a]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
