//go:build !linux

package needs

import "net"

// isFree reports whether a TCP listener could take the port.
func isFree(port int) bool {
	l, err := net.Listen("tcp", loopback(port))
	return err == nil && l.Close() == nil
}
