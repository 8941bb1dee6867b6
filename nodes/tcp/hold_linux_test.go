//go:build !race

package tcp

import (
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestHold_EndBehindTheLastBytes reads what comes in one piece with the end: the system reports
// of that once only.
func TestHold_EndBehindTheLastBytes(t *testing.T) {
	near, far := sockets(t)
	if err := near.SetReadDeadline(time.Now().Add(5 * time.Second)); err != nil {
		t.Fatal(err)
	}
	var got string
	var ended error
	err := near.(*socket).Hold(func() (more bool) {
		b := make([]byte, 16)
		n, err := near.Read(b)
		got += string(b[:n])
		if errors.Is(err, ErrNoData) && got == "" {
			err = sendWithEnd(far.(*net.TCPConn), "last")
		}
		ended = err
		return err == nil
	})
	if got != "last" || ended != io.EOF || err != nil {
		t.Errorf("read %q, %v, %v", got, ended, err)
	}
}

// sendWithEnd sends text and the end of the stream in one segment.
func sendWithEnd(conn *net.TCPConn, text string) error {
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

// TestHold_Close closes a socket while its reader is busy: nobody waits for that one.
func TestHold_Close(t *testing.T) {
	near, far := sockets(t)
	err := near.(*socket).Hold(func() (more bool) {
		if err := near.Close(); err != nil {
			t.Error(err)
		}
		if _, err := far.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the other end reads: %v", err)
		}
		return false
	})
	if err != nil {
		t.Error(err)
	}
	if _, err := near.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("read after it: %v", err)
	}
}
