// Package hosts simulates several machines on one, for tests. Each host is a Linux network namespace with a TUN device,
// and this process is the router between them. At any time a host can be given delay, loss or limited bandwidth, be cut
// off, or get another address. The router counts each host's bytes and round trips.
//
// The machine itself is one more host, so that a test reaches the others like any client. Only root on Linux can make
// hosts; elsewhere [Open] returns the reason. The package imports nothing from this module.
package hosts

import "time"

// Link is the connection of a host to the router. The zero value is a perfect link.
type Link struct {
	Delay time.Duration // added to each packet that the host sends, and so to each round trip
	Loss  float64       // share of packets dropped in each direction; 1 cuts the host off
	// Up and Down limit the bandwidth from and to the host, in bits per second; 0 is unlimited. Like a modem, a limited
	// link queues a quarter of a second of packets and drops the rest.
	Up, Down int
	// Side partitions the network: hosts on different sides do not reach each other. Hosts on side 0 reach all.
	Side int
	// DialsOnly drops TCP connections to the host, as a firewall or NAT does. Its own connections work.
	DialsOnly bool
}

// Traffic counts the packets that have crossed the link of a host. Sizes are those of whole IP packets.
type Traffic struct {
	Sent     int64 // bytes, including packets that were then dropped
	Received int64 // bytes
	// RoundTrips is the length of the longest chain in which the host sends, receives something after that has arrived,
	// and sends again. Parallel exchanges count once, and TCP segments without data or SYN do not count. It needs a
	// Delay well above the host's own processing time.
	RoundTrips int64
}

// Since returns the traffic after an earlier reading.
func (t Traffic) Since(earlier Traffic) Traffic {
	return Traffic{t.Sent - earlier.Sent, t.Received - earlier.Received, t.RoundTrips - earlier.RoundTrips}
}
