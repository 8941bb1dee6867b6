package client

import (
	"context"
	"time"

	"dht/events"
)

// Transport carries messages to nodes and returns their replies. [Connect] and [ConnectTCP] provide one; pass another
// to [New].
type Transport interface {
	// Ask sends m to the node named to, or to every node if to is empty. It calls take with each reply, one at a time,
	// until take returns true, ctx is done or the transport is closed. It may resend m if replies are missing, and
	// returns the number of times that m was sent. It sends nothing once ctx is done, and does not call take after
	// returning.
	//
	// An error means that nothing could be sent ([events.ErrUnreachable], [events.ErrTooLarge]) or that the client
	// lacks permission ([events.ErrRefused]). The absence of replies is not an error.
	Ask(ctx context.Context, to string, m Message, take func(reply []byte) (enough bool)) (sent int, err error)
	// MaxMessage returns the maximum size of a message in bytes.
	MaxMessage() int
	// Close cancels the calls in flight. It is idempotent.
	Close() error
}

// Message is a request for a [Transport] to send.
type Message struct {
	Op events.Op
	// Text returns the encoded message. It is called just before sending, and again after a failure to send.
	Text func() []byte
	// Unsent, if not nil, is called when the result of Text certainly was not sent.
	Unsent func()
	// Again returns the message to resend when replies are missing. If Again is nil, nothing is resent.
	Again func() []byte
	// Reached, if not nil, is called when the transport learns whether a node is reachable: with nil if the node
	// answered, and with [events.ErrOwnerOffline] if it certainly did not execute the request. It is called under the
	// same rules as the take function of [Transport.Ask].
	Reached func(node string, why error)

	resendAfter time.Duration   // how long replies may take; 0 means half the time until the deadline
	onNotice    func(bytes int) // if not nil, is told of a long reply in transit; called under the same rules as take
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

// idempotentMessage returns a message that can be resent unchanged.
func idempotentMessage(op events.Op, text []byte) Message {
	same := func() []byte { return text }
	return Message{Op: op, Text: same, Again: same}
}
