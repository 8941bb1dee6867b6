//go:build !linux || race

package tcp

import "net"

// wrapRawSocket returns conn unchanged. Raw system calls are used only on Linux, without the race detector.
func wrapRawSocket(conn net.Conn) net.Conn { return conn }
