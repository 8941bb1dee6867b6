package app

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"dht/client/internal/transport"
	"dht/events"
)

// TestUserMessage checks that system errors are reported in plain words, without the name of the system call.
func TestUserMessage(t *testing.T) {
	dir := t.TempDir()
	_, missing := os.Open(filepath.Join(dir, "none"))
	long := os.Mkdir(filepath.Join(dir, strings.Repeat("x", 300)), 0o700)
	_, address := net.Dial("tcp", "nowhere")
	_, foreign := net.Listen("tcp", "192.0.2.1:1")
	const noAddress = "nats://me:secret@host:x"
	parse := &url.Error{Op: "parse", URL: noAddress, Err: errors.New("invalid port")}
	addr := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1}
	for err, want := range map[error]string{
		missing: "there is no " + filepath.Join(dir, "none"),
		long:    "file name too long: ",
		address: `"nowhere" is not of the form host:port`,
		foreign: "this machine has no such address, 192.0.2.1:1",
		parse:   "the address is not of the form nats://host:port",
		&net.OpError{Op: "dial", Net: "tcp", Addr: addr, Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}: "connection refused on 127.0.0.1:1",
		&net.OpError{Op: "read", Net: "tcp", Err: os.NewSyscallError("read", syscall.ECONNRESET)}:                  "connection closed by the peer",
		&net.OpError{Op: "read", Net: "tcp", Err: os.ErrDeadlineExceeded}:                                          "timed out",
		&net.OpError{Op: "listen", Net: "tcp", Addr: addr, Err: os.NewSyscallError("bind", syscall.EACCES)}:        "no permission to listen on 127.0.0.1:1",
		&net.OpError{Op: "dial", Net: "tcp", Addr: addr, Err: os.NewSyscallError("connect", syscall.EACCES)}:       "dial tcp 127.0.0.1:1: connect: permission denied",
		&net.OpError{Op: "dial", Net: "tcp", Err: &net.DNSError{Name: "nohost", Err: "no such host"}}:              `unknown host "nohost"`,
		&fs.PathError{Op: "lock", Path: "x/lock", Err: syscall.ENOLCK}:                                             "x/lock is on a file system without locks",
		&fs.PathError{Op: "mkdir", Path: "x", Err: syscall.EROFS}:                                                  "x is on a read-only disk",

		errors.New(transport.LoginAdvice):                                           "check NATS_USER",
		&net.OpError{Op: "dial", Net: "tcp", Addr: addr, Err: syscall.EHOSTUNREACH}: "no route to host on 127.0.0.1:1",
		context.DeadlineExceeded:                                                    "timed out",
		errors.New("nats: Authorization Violation"):                                 "login failed: set NATS_USER",
	} {
		got := UserMessage(fmt.Errorf("start: %w", errors.Join(err)))
		if !strings.HasPrefix(got, "start: "+want) || strings.Contains(got, "secret") {
			t.Errorf("%v is reported as %q, want %q", err, got, want)
		}
	}
	if got := UserMessage(context.Canceled); got != "context canceled" {
		t.Errorf("context.Canceled is reported as %q, want its own text", got)
	}
}

func TestOneLine_ManyErrors(t *testing.T) {
	var repeated, distinct error
	for i := range 211 {
		repeated = errors.Join(repeated, errors.New("mac is down"))
		distinct = errors.Join(distinct, fmt.Errorf("%d", i))
	}

	for want, err := range map[string]error{
		"mac is down; file already closed":                  repeated,
		"0; 1; 2; 3; 4; 5; 6; 7; 8; 9; and 202 more errors": distinct,
	} {
		got := OneLine(errors.Join(err, fs.ErrClosed))
		if got.Error() != want || !errors.Is(got, fs.ErrClosed) {
			t.Errorf("got %q, want %q that wraps the last error", got, want)
		}
	}
}

// A service manager restarts a node until the other machines have been upgraded, but not until its file is corrected.
func TestMarkPermanent(t *testing.T) {
	for err, want := range map[error]bool{events.ErrConfig: true, events.ErrOldRelease: false} {
		if got := ExitStatus(t.Context(), MarkPermanent(err)) == ExitConfig; got != want {
			t.Errorf("%#v is permanent: got %t, want %t", err, got, want)
		}
	}
}
