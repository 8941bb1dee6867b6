//go:build linux || darwin

package tcp

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// HasHungUp reports whether the other end is known to have closed conn, even if data is still unread. It does not
// block.
func HasHungUp(conn net.Conn) (closed bool) {
	file, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := file.SyscallConn()
	if err != nil {
		return true
	}

	err = raw.Control(func(fd uintptr) {
		polled := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN | pollHangUp}}
		_, _ = unix.Poll(polled, 0) // it is interrupted only if there is no event
		closed = polled[0].Revents&(pollHangUp|unix.POLLERR) != 0
	})
	return closed || err != nil
}
