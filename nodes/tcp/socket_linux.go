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

// socket is a TCP connection that reads and writes with raw system calls, bypassing the Go scheduler. It is safe for
// concurrent use.
//
// The scheduler hands the processor to another thread once a system call has taken 20 µs, which a small write to a
// loopback address can. On a non-blocking socket the call returns before that handoff completes, so the handoff is
// wasted. Avoiding it saves an eighth of the CPU time of a GET (BenchmarkBesideRedis). Race builds do not use socket,
// because the detector would miss the synchronization between its two ends.
type socket struct {
	net.Conn
	raw     syscall.RawConn
	in, out direction
	mu      sync.Mutex // guards held and closing
	hold
}

// direction is the read or the write half of a socket.
type direction struct {
	mu    sync.Mutex // guards what follows
	wait  func(try func(fd uintptr) bool) error
	try   func(fd uintptr) bool // transfers buf; false if that would block
	buf   []byte
	n     int
	errno syscall.Errno
}

// maxSyscallBytes bounds one system call, and thereby the time for which it cannot be preempted.
const maxSyscallBytes = 64 << 10

// wrapRawSocket wraps a TCP connection in a socket. It returns other connections unchanged.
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
	s.in.wait = raw.Read
	s.in.try = s.in.read
	s.out.wait = raw.Write
	s.out.try = s.out.write
	return s
}

// SyscallConn implements [syscall.Conn].
func (s *socket) SyscallConn() (syscall.RawConn, error) { return s.raw, nil }

// Read reads at most 64 KiB. During [socket.Hold], when s.fd is set, it returns [ErrNoData] instead of blocking.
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

// do reads into b or writes it, and waits in Go's poller while the socket is not ready. op names the call in an error.
func (h *direction) do(op string, b []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.buf = b
	h.n = 0
	h.errno = 0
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

// transfer makes a raw system call, and retries it on EINTR. It never blocks, because package net has put the socket in
// non-blocking mode.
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

// hold is the state of a socket during [socket.Hold]. Such a socket is called held.
//
// Package net resets a socket's readiness at the start of each read, so it must try a read before it waits: one wasted
// system call per request. Hold avoids that by serving all requests from within one call of [syscall.RawConn.Read]. The
// socket option TCP_INQ makes the kernel report, with each recvmsg, whether more data is queued. That makes a GET an
// eighth cheaper.
type hold struct {
	held    bool // guarded by socket.mu
	closing bool // guarded by socket.mu; release closes the socket

	// Only the reader uses the remaining fields.
	fd      uintptr // 0 if the socket is not held, so that reads block
	more    bool    // more data may be queued
	message syscall.Msghdr
	buffer  syscall.Iovec
	control [64]byte
}

// Hold implements [Holder].
func (s *socket) Hold(next func() (more bool)) error {
	if !s.acquire() {
		return net.ErrClosed
	}
	defer s.release()

	return s.raw.Read(func(fd uintptr) bool {
		if s.fd == 0 { // have recvmsg report queued bytes and EOF; older kernels do not support it
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_INQ, 1)
			s.fd = fd
		}
		// Returning false makes the poller wait for more data, and then call this function again.
		for next() {
			if !s.more {
				return false
			}
			runtime.Gosched() // be fair to other connections
		}
		return true
	})
}

// acquire marks the socket as held. It reports false if the socket is closed.
func (s *socket) acquire() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = !s.closing
	return s.held
}

// release ends the hold, and completes a Close that was called meanwhile.
func (s *socket) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = false
	s.fd = 0
	if s.closing {
		_ = s.Conn.Close()
	}
}

// Close closes the connection without waiting for Hold to return. A held socket is shut down now, and closed when it is
// released.
func (s *socket) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closing = true
	if !s.held {
		return s.Conn.Close()
	}
	return s.raw.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RDWR) })
}

// recv reads without blocking, and records whether more data is queued.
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

// drained reports whether the last recvmsg left the receive queue empty. The kernel reports the number of queued bytes
// in a control message. Without that message, more data may be queued.
func (h *hold) drained() bool {
	head := (*syscall.Cmsghdr)(unsafe.Pointer(&h.control[0]))
	return int(h.message.Controllen) >= syscall.CmsgLen(4) && head.Level == unix.IPPROTO_TCP &&
		head.Type == unix.TCP_CM_INQ && *(*int32)(unsafe.Pointer(&h.control[syscall.CmsgLen(0)])) == 0
}
