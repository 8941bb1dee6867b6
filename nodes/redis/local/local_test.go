//go:build unix

package local

import (
	"errors"
	"io/fs"
	"net"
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
	for _, text := range []string{"", "6379", ":1", "0.0.0.0:1", "[::]:1", "192.0.2.1:1", "example.com:1", "localhost",
		"127.0.0.1:0", "127.0.0.1:65536", "redis://127.0.0.1:1", "unix:", "@abstract", strings.Repeat("/long", 30)} {
		if got, err := Parse(text); err == nil {
			t.Errorf("Parse(%q) = %q; want an error", text, got)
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
