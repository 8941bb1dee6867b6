// Package transport connects a client to a cluster, over NATS ([Bus]) or through one node ([TCP]), and measures the
// links to the nodes. It dials, reconnects and resends; package client decides what to send and what replies mean.
package transport

import (
	"time"

	"dht/events"
)

// DefaultTimeout is how long a request may go without progress on a fast link.
const DefaultTimeout = 2 * time.Second

// Message is a request to send. The first five fields are those of client.Message.
type Message struct {
	Op          events.Op
	Text, Again func() []byte
	Unsent      func()
	Reached     func(node string, why error)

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

func (m *Message) unsent(sent int) {
	if sent == 0 && m.Unsent != nil {
		m.Unsent()
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
