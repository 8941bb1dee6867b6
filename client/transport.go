package client

import (
	"context"

	"dht/events"
)

// Transport carries messages to nodes and brings their replies back.
type Transport interface {
	// Ask sends a message to the node called to, to every node when that is
	// empty, and calls take with each reply, one at a time, until take returns
	// true, ctx ends or the transport is closed. It may send it again when replies
	// fail to come, and returns how often it was sent. Its error says that nothing
	// could be sent, wrapping [events.ErrUnreachable] or [events.ErrTooLarge], or that
	// the bus does not let this client ask, wrapping [events.ErrRefused]; that nobody
	// replied is no error. Nothing is sent when ctx is over. take is not called after
	// Ask has returned.
	Ask(ctx context.Context, to string, m Message, take func(reply []byte) (enough bool)) (sent int, err error)
	// MaxMessage is how many bytes a message may have.
	MaxMessage() int
	// Close ends what is under way. It is idempotent.
	Close() error
}

// Message is what nodes are asked.
type Message struct {
	Op events.Op
	// Text returns what is sent. It is called right before that, and once more where it could not be sent.
	Text func() []byte
	// Unsent is called when what Text has returned could surely not be sent. May be nil.
	Unsent func()
	// Again is what is sent when replies fail to come. nil: nothing is.
	Again func() []byte
	// Reached gets what the way to a node shows, where it shows that: nil when the node has
	// answered, [events.ErrOwnerOffline] when it surely has done nothing. It is called as
	// take is, and may be nil.
	Reached func(node string, why error)
}

// next is what is to be sent now, after so many times.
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

// idempotentMessage is one that may be sent again as it is: twice is as good as once.
func idempotentMessage(op events.Op, text []byte) Message {
	same := func() []byte { return text }
	return Message{Op: op, Text: same, Again: same}
}
