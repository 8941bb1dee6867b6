// Package transport connects a client to a cluster, over NATS ([Bus]) or through one node ([TCP]), and measures the
// links to the nodes. It dials, reconnects and resends; package client decides what to send and what replies mean.
//
// A message is never sent after its caller has given up, and an error says whether it may have been sent. The client
// relies on that to tell a write that has failed from one whose outcome is unknown.
//
// Begin with bus.go or tcp.go. natsdial.go and natsserver.go connect to the nearest NATS server, failover.go leaves one
// that has failed, and links.go holds the measurements.
package transport

import (
	"time"

	"dht/events"
)

// DefaultTimeout is how long a request may go without progress on a fast link.
const DefaultTimeout = 2 * time.Second

// Message is a request to send. The first five fields are documented at client.Message.
type Message struct {
	Op          events.Op
	Text, Again func() []byte
	Unsent      func()
	Reached     func(node string, why error)

	Wait        time.Duration   // how long a node may take for one of [events.PollOps]
	ResendAfter time.Duration   // how long replies may take; 0 means half the time until the deadline
	OnNotice    func(bytes int) // if not nil, is called when a long reply is announced
}

// next returns the bytes to send, given the number of earlier sends.
func (m *Message) next(sent int) []byte {
	if sent == 0 {
		return m.Text()
	}
	return m.Again()
}

// unsent calls m.Unsent after a send that has certainly failed. sent is the number of earlier sends. If there were any,
// a node may have the message anyway, so m.Unsent is not called.
func (m *Message) unsent(sent int) {
	if sent == 0 && m.Unsent != nil {
		m.Unsent()
	}
}
