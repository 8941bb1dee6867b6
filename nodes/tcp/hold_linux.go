//go:build !race

package tcp

import (
	"io"
	"net"
	"os"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// hold is a socket as its reader holds it. Package net forgets what has come whenever
// a read begins, and so has to try each time whether something is there: one system
// call in vain for each request. Who holds the socket begins only once, and learns
// with what has come whether more is there. That makes a GET an eighth cheaper.
type hold struct {
	held    bool // guarded by socket.mu
	closing bool // the same: to be closed when it is let go

	// what follows is the reader's
	fd      uintptr // 0: it is not held, and reads wait
	more    bool    // something may be there
	message syscall.Msghdr
	buffer  syscall.Iovec
	control [64]byte
}

// Hold calls next whenever something may have come, until it reports that no more is
// wanted. Reads do not wait meanwhile: there may be nothing.
func (s *socket) Hold(next func() (more bool)) error {
	if !s.begin() {
		return net.ErrClosed
	}
	defer s.letGo()
	return s.raw.Read(func(fd uintptr) bool {
		if s.fd == 0 { // messages are to say how much is behind them, or that the end is: older kernels do not
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_INQ, 1)
			s.fd = fd
		}
		for next() {
			if !s.more {
				return false
			}
			runtime.Gosched() // others that are ready go first
		}
		return true
	})
}

func (s *socket) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = !s.closing
	return s.held
}

func (s *socket) letGo() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.held, s.fd = false, 0; s.closing {
		_ = s.Conn.Close()
	}
}

// Close ends the connection. It does not wait for who holds the socket, which is closed
// when that one lets go.
func (s *socket) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closing = true
	if !s.held {
		return s.Conn.Close()
	}
	return s.raw.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RDWR) })
}

// take reads what is there, and notes whether there is more.
func (h *hold) take(b []byte) (int, error) {
	h.buffer.Base = unsafe.SliceData(b)
	h.buffer.SetLen(len(b))
	h.message = syscall.Msghdr{Iov: &h.buffer, Iovlen: 1, Control: &h.control[0]}
	h.message.SetControllen(len(h.control))
	n, errno := transfer(unix.SYS_RECVMSG, h.fd, unsafe.Pointer(&h.message), 0)
	h.buffer.Base = nil
	h.more = errno == 0 && !h.isLast()
	switch {
	case errno == syscall.EAGAIN:
		return 0, ErrNoData
	case errno != 0:
		return 0, os.NewSyscallError("recvmsg", errno)
	case n == 0:
		return 0, io.EOF
	}
	return n, nil
}

// isLast reports whether the message says that nothing is behind it.
func (h *hold) isLast() bool {
	head := (*syscall.Cmsghdr)(unsafe.Pointer(&h.control[0]))
	return int(h.message.Controllen) >= syscall.CmsgLen(4) && head.Level == unix.IPPROTO_TCP &&
		head.Type == unix.TCP_CM_INQ && *(*int32)(unsafe.Pointer(&h.control[syscall.CmsgLen(0)])) == 0
}
