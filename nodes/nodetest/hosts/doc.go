// Package hosts is for tests: it makes hosts on one machine. Each is a Linux network namespace with a TUN
// device, and this process is the router between them. While it runs a host can become slow, lose packets,
// be cut off, or get another address.
//
// The machine itself is one host more, so that a test reaches the others as anybody would. Only root on
// Linux can make hosts: elsewhere [Open] says why not. It imports nothing of ours.
package hosts

import "time"

// Link is what a host has to the router. The zero one is good.
type Link struct {
	Delay time.Duration // of each packet that the host sends: a round trip takes that much longer
	Loss  float64       // share of the packets that the host sends or is sent; at 1 it is cut off
	// Side is that of a partition: hosts on different sides do not reach each other. Those on side 0 reach all.
	Side int
	// DialsOnly drops TCP connections to the host, as a firewall or NAT does. Its own connections work.
	DialsOnly bool
}
