package client

import (
	"context"
	"errors"
	"slices"

	"dht/events"
	"dht/nodes/tcp/mux"
)

// busMessage is requests that go to a node together. It is guarded by the mutex of its connection.
type busMessage struct {
	conn     *busConn
	queue    *busQueue
	requests []*busRequest // in the order of the answers; nil where one has got its answer
	text     []byte        // nil while it is not sent
	cancel   func()
}

var errSilent = errors.New("no answer in time")

// exchange sends one message and hands out its replies: a node answers an entry when that is decided. replied is called
// after each reply.
func (b *busConn) exchange(q *busQueue, requests []*busRequest, replied func()) {
	ctx, cancel := context.WithTimeout(b.client.ctx, b.client.timeout)
	defer cancel()
	m := &busMessage{conn: b, queue: q, requests: requests, cancel: cancel}
	out := Message{Op: q.op, Text: m.encode, Unsent: m.unsent}
	if !q.op.Writes() { // the node may be asked again, as the connection may have moved to another server
		out.Again = m.encode
	}
	sent, err := b.client.transport.Ask(ctx, b.node, out, func(reply []byte) (enough bool) {
		defer replied()
		return m.take(reply)
	})
	switch {
	case err == nil:
		err = errSilent
	case errors.Is(err, events.ErrRefused): // by a NATS server, before any node had it
		sent = 0
	}
	for _, r := range m.requests {
		if r != nil && b.Forget(r.number) {
			r.to.Receive(nil, &mux.Error{Sent: sent > 0, Cause: err})
		}
	}
}

// encode is called right before the message is sent. It leaves out what was given up until then, which must not be
// done later.
func (m *busMessage) encode() []byte {
	m.conn.mu.Lock()
	defer m.conn.mu.Unlock()
	if m.text != nil {
		return m.text
	}
	m.requests = slices.DeleteFunc(m.requests, func(r *busRequest) bool { return m.conn.open[r.number] == nil })
	if len(m.requests) == 0 {
		m.cancel()
	}
	for _, r := range m.requests {
		r.sent, m.text = true, append(m.text, r.entry...)
	}
	return m.text
}

// unsent notes that there was no server to take the message.
func (m *busMessage) unsent() {
	m.conn.mu.Lock()
	defer m.conn.mu.Unlock()
	m.text = nil
	for _, r := range m.requests {
		r.sent = false
	}
}

// busAnswer is one entry of a reply.
type busAnswer struct {
	text   []byte // nil: the node answers that later
	size   int    // with the value, be it left out
	noRoom bool   // the value did not fit the message
}

// take gives each request its answer, and reports whether none waits for one any more.
func (m *busMessage) take(reply []byte) (enough bool) {
	var room [64]busAnswer
	list, refused := splitReply(room[:0], m.queue.op, reply)
	b := m.conn
	b.mu.Lock()
	defer b.mu.Unlock()
	if refused { // all of them at once
		list = slices.Repeat(list, len(m.requests))
	}
	if len(list) != len(m.requests) {
		return false
	}
	enough, m.queue.answerSize = true, 0
	for i, r := range m.requests {
		m.queue.answerSize = max(m.queue.answerSize, list[i].size)
		switch {
		case r == nil || b.open[r.number] == nil:
		case list[i].text == nil:
			enough = false
			continue
		case list[i].noRoom && len(list) > 1:
			b.client.spawn(func() { b.exchange(m.queue, []*busRequest{r}, func() {}) })
		default:
			delete(b.open, r.number)
			r.to.Receive(list[i].text, nil)
		}
		m.requests[i] = nil
	}
	return enough
}

// splitReply appends the entries of a reply to list, or none if it is not a node's. refused says that the only entry is
// a refusal.
func splitReply(list []busAnswer, op events.Op, reply []byte) (_ []busAnswer, refused bool) {
	var a events.Answer
	for len(reply) > 0 {
		rest, err := events.NextAnswer(reply, &a)
		if err != nil || len(list) == events.MaxEntries || !answers(op, &a) {
			return nil, false
		}
		entry := busAnswer{text: reply[:len(reply)-len(rest)], noRoom: op == events.OpGet && a.Code == events.ErrTooLarge}
		if entry.size = len(entry.text); entry.noRoom {
			entry.size += int(min(a.Bytes, events.MaxValue))
		}
		if a.Status == events.StatusLeft && a.To == a.Node {
			entry.text = nil
		}
		list, reply = append(list, entry), rest
	}
	return list, len(list) == 1 && a.Code != ""
}
