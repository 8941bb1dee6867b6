//go:build !race

package tcp

import (
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// socket is a TCP connection whose reads and writes do not let the Go scheduler
// know that a system call begins. It would take the processor away from whoever is in
// one for 20 µs, which a small write to a loopback address may take, and wake
// another thread to go on with it; but a socket that never blocks gives it back
// sooner than that is done. A GET costs an eighth less processor time
// (BenchmarkBesideRedis). The race detector would not see what goes from one end
// to the other, and so does without. Safe for concurrent use.
type socket struct {
	net.Conn
	raw     syscall.RawConn
	in, out direction
	mu      sync.Mutex // guards held and closing
	hold
}

// direction is one direction of a socket.
type direction struct {
	mu    sync.Mutex // guards what follows
	wait  func(try func(fd uintptr) bool) error
	try   func(fd uintptr) bool // moves buf through the socket; false: it must wait
	buf   []byte
	n     int
	errno syscall.Errno
}

// maxSyscallBytes bounds the bytes of one system call, and so the time for which
// nobody can have the processor.
const maxSyscallBytes = 64 << 10

// wrapRawSocket makes the most of a TCP connection; others stay as they are.
func wrapRawSocket(conn net.Conn) net.Conn {
	t, ok := conn.(*net.TCPConn)
	if !ok {
		return conn
	}
	raw, err := t.SyscallConn()
	if err != nil {
		return conn
	}
	s := &socket{Conn: conn, raw: raw}
	s.in.wait, s.in.try = raw.Read, s.in.read
	s.out.wait, s.out.try = raw.Write, s.out.write
	return s
}

// SyscallConn is the socket itself.
func (s *socket) SyscallConn() (syscall.RawConn, error) { return s.raw, nil }

// Read reads what is there, at most 64 KiB of it.
func (s *socket) Read(b []byte) (int, error) {
	switch {
	case len(b) == 0:
		return 0, nil
	case s.fd != 0:
		return s.recv(b[:min(len(b), maxSyscallBytes)])
	}
	n, err := s.in.do("read", b[:min(len(b), maxSyscallBytes)])
	if n == 0 && err == nil {
		err = io.EOF
	}
	return n, err
}

// Write writes all of b.
func (s *socket) Write(b []byte) (int, error) { return s.out.do("write", b) }

func (h *direction) do(op string, b []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.buf, h.n, h.errno = b, 0, 0
	defer func() { h.buf = nil }()
	if err := h.wait(h.try); err != nil {
		return h.n, err
	}
	if h.errno != 0 {
		return h.n, os.NewSyscallError(op, h.errno)
	}
	return h.n, nil
}

func (h *direction) read(fd uintptr) bool {
	h.n, h.errno = transfer(syscall.SYS_READ, fd, unsafe.Pointer(unsafe.SliceData(h.buf)), len(h.buf))
	return h.errno != syscall.EAGAIN
}

func (h *direction) write(fd uintptr) bool {
	for h.n < len(h.buf) {
		var n int
		b := h.buf[h.n:min(len(h.buf), h.n+maxSyscallBytes)]
		n, h.errno = transfer(syscall.SYS_WRITE, fd, unsafe.Pointer(unsafe.SliceData(b)), len(b))
		if h.errno != 0 {
			return h.errno != syscall.EAGAIN
		}
		h.n += n
	}
	return true
}

// transfer reads or writes. The socket is in non-blocking mode, as package net has
// made it.
func transfer(trap, fd uintptr, ptr unsafe.Pointer, size int) (int, syscall.Errno) {
	for {
		n, _, errno := syscall.RawSyscall(trap, fd, uintptr(ptr), uintptr(size))
		switch errno {
		case 0:
			return int(n), 0
		case syscall.EINTR:
		default:
			return 0, errno
		}
	}
}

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
	if !s.acquire() {
		return net.ErrClosed
	}
	defer s.release()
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

func (s *socket) acquire() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = !s.closing
	return s.held
}

func (s *socket) release() {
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

// recv reads what is there, and notes whether there is more.
func (h *hold) recv(b []byte) (int, error) {
	h.buffer.Base = unsafe.SliceData(b)
	h.buffer.SetLen(len(b))
	h.message = syscall.Msghdr{Iov: &h.buffer, Iovlen: 1, Control: &h.control[0]}
	h.message.SetControllen(len(h.control))
	n, errno := transfer(unix.SYS_RECVMSG, h.fd, unsafe.Pointer(&h.message), 0)
	h.buffer.Base = nil
	h.more = errno == 0 && !h.drained()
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

// drained reports whether the message says that nothing is behind it.
func (h *hold) drained() bool {
	head := (*syscall.Cmsghdr)(unsafe.Pointer(&h.control[0]))
	return int(h.message.Controllen) >= syscall.CmsgLen(4) && head.Level == unix.IPPROTO_TCP &&
		head.Type == unix.TCP_CM_INQ && *(*int32)(unsafe.Pointer(&h.control[syscall.CmsgLen(0)])) == 0
}
