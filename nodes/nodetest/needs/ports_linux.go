package needs

import "syscall"

// isFree reports whether a TCP listener could take the port.
//
// It binds without listening, because a child that is forked meanwhile keeps the socket open for a moment. With
// SO_REUSEADDR, only a listening socket would then block the port. Holding syscall.ForkLock is not enough: package os
// forks once without it, to detect pidfd support.
func isFree(port int) bool {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer syscall.Close(fd)

	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return false
	}

	addr := &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port}
	return syscall.Bind(fd, addr) == nil
}
