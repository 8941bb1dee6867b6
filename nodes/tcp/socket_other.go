//go:build !linux || race

package tcp

import "net"

// wrapRawSocket makes the most of a TCP connection, where something can be made of it.
func wrapRawSocket(conn net.Conn) net.Conn { return conn }
