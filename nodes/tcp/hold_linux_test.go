//go:build !race

package tcp

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"dht/nodes/nodetest/needs"
)

// Hold sees an EOF that arrives together with the last bytes, although the kernel signals readiness only once.
func TestHold_EOFWithLastBytes(t *testing.T) {
	near, far := sockets(t)
	if err := near.SetReadDeadline(time.Now().Add(needs.Patience)); err != nil {
		t.Fatal(err)
	}
	var got string
	var readErr error
	err := near.(*socket).Hold(func() (more bool) {
		b := make([]byte, 16)
		n, err := near.Read(b)
		got += string(b[:n])
		if errors.Is(err, ErrNoData) && got == "" {
			err = sendWithEOF(far.(*net.TCPConn), "last")
		}
		readErr = err
		return err == nil
	})
	if got != "last" || readErr != io.EOF || err != nil {
		t.Errorf("got %q, %v, %v; want last, EOF, nil", got, readErr, err)
	}
}

// sendWithEOF sends text and the FIN in one segment.
func sendWithEOF(conn *net.TCPConn, text string) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	failed := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_CORK, 1) })
	if err := errors.Join(failed, err); err != nil {
		return err
	}
	if _, err := conn.Write([]byte(text)); err != nil {
		return err
	}
	return conn.CloseWrite()
}

// Close does not wait for a reader that is inside Hold.
func TestHold_Close(t *testing.T) {
	near, far := sockets(t)
	err := near.(*socket).Hold(func() (more bool) {
		if err := near.Close(); err != nil {
			t.Error(err)
		}
		if _, err := far.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("read at the other end: got %v, want EOF", err)
		}
		return false
	})
	if err != nil {
		t.Error(err)
	}
	if _, err := near.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("read after Close: got %v, want ErrClosed", err)
	}
}
