//go:build !linux && !darwin

package tcp

import "net"

// HasHungUp reports false: on this system only a read shows that the other end has closed a connection.
func HasHungUp(net.Conn) bool { return false }
