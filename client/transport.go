package client

import (
	"context"
	"time"

	"dht/client/internal/transport"
	"dht/events"
)

// Transport carries messages to nodes and returns their replies. [Connect] and [ConnectTCP] provide one; pass another
// to [New].
type Transport interface {
	// Ask sends m to the node named to, or to every node if to is empty. It calls take with each reply, one at a time,
	// until take returns true, ctx is done or the transport is closed. It may resend m if replies are missing, and
	// returns the number of times that m was sent. It sends nothing once ctx is done, and does not call take after
	// returning. A message for one of [events.PollOps] has no to, and goes to any one node.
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

	wait        time.Duration   // how long a node may take for one of [events.PollOps]
	resendAfter time.Duration   // how long replies may take; 0 means half the time until the deadline
	onNotice    func(bytes int) // if not nil, is told of a long reply in transit; called under the same rules as take
}

// idempotentMessage returns a message that can be resent unchanged.
func idempotentMessage(op events.Op, text []byte) Message {
	same := func() []byte { return text }
	return Message{Op: op, Text: same, Again: same}
}

func (m *Message) internal() transport.Message {
	return transport.Message{Op: m.Op, Text: m.Text, Again: m.Again, Unsent: m.Unsent, Reached: m.Reached,
		ResendAfter: m.resendAfter, OnNotice: m.onNotice, Wait: m.wait}
}

// busTransport is the [Transport] of [Connect].
type busTransport struct{ *transport.Bus }

func (t *busTransport) Ask(ctx context.Context, to string, m Message, take func([]byte) bool) (int, error) {
	return t.Bus.Ask(ctx, to, m.internal(), take)
}

// tcpTransport is the [Transport] of [ConnectTCP].
type tcpTransport struct{ *transport.TCP }

func (t *tcpTransport) Ask(ctx context.Context, to string, m Message, take func([]byte) bool) (int, error) {
	return t.TCP.Ask(ctx, to, m.internal(), take)
}

// busOf returns the bus that t uses, or nil.
func busOf(t Transport) *busTransport {
	if shared, ok := t.(sharedTransport); ok {
		return busOf(shared.Transport)
	}
	bus, _ := t.(*busTransport)
	return bus
}

// lacksHeartbeats reports whether t uses the bus, and the nodes' heartbeats have stopped arriving on it.
func lacksHeartbeats(t Transport) bool { return busOf(t) != nil && busOf(t).LacksHeartbeats() }

// newLinks returns the estimates of the links, which include t's own measurements if it makes any.
func newLinks(t Transport) *transport.Links {
	if measured, ok := t.(interface{ NewLinks() *transport.Links }); ok {
		return measured.NewLinks()
	}
	return transport.NewLinks()
}
