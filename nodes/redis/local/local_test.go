//go:build unix

package local

import (
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestParse(t *testing.T) {
	t.Chdir("/")
	for text, want := range map[string]Addr{"localhost:1": "127.0.0.1:1", "[::1]:1": "[::1]:1", "r.sock": "/r.sock",
		"./r": "/r", "unix:r": "/r", "unix:///run/r": "/run/r"} {
		if got, err := Parse(text); got != want {
			t.Errorf("Parse(%q) = %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"", "6379", "localhost", "127.0.0.1:0", "127.0.0.1:65536", "redis://127.0.0.1:1",
		"unix:", "@abstract", strings.Repeat("/long", 30)} {
		if got, err := Parse(text); err == nil {
			t.Errorf("Parse(%q) = %q; want an error", text, got)
		}
	}
}

func TestAddr_Check(t *testing.T) {
	for _, addr := range []Addr{":1", "0.0.0.0:1", "[::]:1", "192.0.2.1:1", "10.0.0.1:1", "example.com:1"} {
		if addr.Check(false) == nil || addr.Check(true) != nil {
			t.Errorf("%s must be accepted with --redis-insecure, and only then", addr)
		}
	}
	for _, addr := range []Addr{"127.0.0.1:1", "[::1]:1", "/r.sock"} {
		if err := errors.Join(addr.Check(false), addr.Check(true)); err != nil {
			t.Errorf("%s: %v", addr, err)
		}
	}
	if Addr("").Check(true) == nil {
		t.Error("--redis-insecure is accepted without an address")
	}
}

func TestAddr_Dialable(t *testing.T) {
	for addr, want := range map[Addr]string{
		":1":           "127.0.0.1:1",
		"0.0.0.0:1":    "127.0.0.1:1",
		"172.17.0.1:1": "172.17.0.1:1",
	} {
		if got := addr.Dialable(); got != want {
			t.Errorf("%s is dialed at %s, want %s", addr, got, want)
		}
	}
}

func TestIsPrivate(t *testing.T) {
	private := "127.0.0.1 ::1 10.0.0.1 172.16.0.1 172.31.255.255 192.168.1.1 100.64.0.0 100.127.255.255 169.254.1.1 " +
		"fd00::1 fe80::1%eth0 ::ffff:10.0.0.1"
	public := "192.0.2.1 172.32.0.1 100.63.255.255 100.128.0.0 2001:db8::1 ::ffff:192.0.2.1"

	for want, list := range map[bool]string{true: private, false: public} {
		for ip := range strings.FieldsSeq(list) {
			client := net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(ip), 1))
			if got := IsPrivate(client); got != want {
				t.Errorf("IsPrivate(%s) = %v", client, got)
			}
		}
	}
}

func TestSocket(t *testing.T) {
	path := filepath.Join(t.TempDir(), "run", "r")
	first, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != fs.ModeSocket|0o660 {
		t.Errorf("got %v, %v; want mode 0660", info, err)
	}
	if _, err := Listen(path); !errors.Is(err, syscall.EADDRINUSE) {
		t.Fatalf("a socket in use: got %v, want EADDRINUSE", err)
	}

	first.(socketListener).SetUnlinkOnClose(false) // as in a crash
	first.Close()
	second, err := Listen(path)
	if err != nil {
		t.Fatalf("a stale socket: %v", err)
	}
	second.Close()

	if err := os.WriteFile(path, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err = Listen(path)
	if text, _ := os.ReadFile(path); err == nil || string(text) != "data" {
		t.Errorf("a regular file: got %v and the content %q, want an error and the file unchanged", err, text)
	}
}

func TestDeferred_StopsTryingWhenClosed(t *testing.T) {
	d := Defer("/no/such/directory/redis.sock", fs.ErrPermission)
	if _, err := d.Accept(); !errors.Is(err, fs.ErrNotExist) || !errors.Is(d.Err(), fs.ErrNotExist) {
		t.Errorf("Accept returns %v and Err %v, want the cause of the last attempt", err, d.Err())
	}

	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("after Close, Accept returns %v", err)
	}
}
