package client

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/events/link"
	"dht/events/util/times"
	"dht/nodes/tcp/mux"
)

// busConn carries requests to one node over the bus, batching those of the same operation. While one message awaits its
// first reply, new requests are queued for the next. With [Options.Unshared], each request gets its own message at
// once. A busConn is safe for concurrent use.
//
// A request is removed from pending before its receiver is called, so the receiver is called at most once. A request
// that is removed from pending while it is queued stays in the queue, and is left out when its message is encoded.
type busConn struct {
	client *Client
	node   string

	mu         sync.Mutex // guards the fields below, the queues and the requests
	lastNumber uint64
	pending    map[uint64]*busRequest // by number; the requests whose callers still wait
	queues     map[events.Op]*busQueue
}

// busQueue holds the requests of one operation that wait for the next message.
type busQueue struct {
	op         events.Op
	inFlight   bool // a message has no reply yet
	waiting    []*busRequest
	answerSize int // longest answer in the last reply, as an estimate for the next
}

// busRequest is one request and the receiver of its reply.
type busRequest struct {
	number uint64
	entry  []byte
	to     mux.Receiver
	until  time.Time // its deadline; zero for the default timeout
	sent   bool
}

func newBusConn(c *Client, node string) *busConn {
	return &busConn{client: c, node: node, pending: map[uint64]*busRequest{}, queues: map[events.Op]*busQueue{}}
}

// Send implements [nodeConn].
func (b *busConn) Send(r mux.Request, to mux.Receiver) (number uint64, err error) {
	if limit := b.client.transport.MaxMessage(); len(r.Message) > limit {
		return 0, &mux.Error{Cause: fmt.Errorf("%w: a request of %d bytes exceeds the NATS message limit of %d",
			events.ErrTooLarge, len(r.Message), limit)}
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	q := b.queues[r.Op]
	if q == nil {
		q = &busQueue{op: r.Op}
		b.queues[r.Op] = q
	}

	b.lastNumber++
	one := &busRequest{number: b.lastNumber, entry: slices.Clone(r.Message), to: to, until: r.Until}
	b.pending[one.number] = one
	if r.Alone {
		b.client.spawn(func() { b.sendBatch(q, []*busRequest{one}, func() {}) })
		return one.number, nil
	}

	q.waiting = append(q.waiting, one)
	if !q.inFlight || b.client.unshared {
		b.flush(q)
	}
	return one.number, nil
}

// Forget implements [nodeConn].
func (b *busConn) Forget(number uint64) (waits bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, waits = b.pending[number]
	delete(b.pending, number)
	return waits
}

// withdraw cancels a request that has not been sent, and reports whether it did. The request will then never be sent.
func (b *busConn) withdraw(number uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r := b.pending[number]; r == nil || r.sent {
		return false
	}
	delete(b.pending, number)
	return true
}

// flush starts sending the queued requests. b.mu must be held.
func (b *busConn) flush(q *busQueue) {
	q.inFlight = true
	b.client.spawn(func() {
		runtime.Gosched() // let the callers that were just answered join this batch

		// The next message may go after the first reply, after a short delay, or when sendBatch returns.
		resume := sync.OnceFunc(func() { b.resume(q) })
		defer resume()
		defer time.AfterFunc(link.MinHedgeDelay, resume).Stop() // an unresponsive node must not block the queue
		b.sendBatch(q, b.nextBatch(q), resume)
	})
}

// resume sends the requests that were queued while a message was in flight.
func (b *busConn) resume(q *busQueue) {
	b.mu.Lock()
	defer b.mu.Unlock()
	q.inFlight = false
	if len(q.waiting) > 0 {
		b.flush(q)
	}
}

const (
	maxBatchBytes  = 256 << 10 // limit for the requests of one message, and for their answers
	answerOverhead = 256       // maximum size of an answer without its value
)

// nextBatch dequeues as many requests as fit in one message, and whose answers probably fit in one reply.
func (b *busConn) nextBatch(q *busQueue) []*busRequest {
	b.mu.Lock()
	defer b.mu.Unlock()

	bytesLeft := min(maxBatchBytes, b.client.transport.MaxMessage())
	maxEntries := events.MaxEntries
	if b.client.unshared {
		maxEntries = 1
	}

	// The first request is always taken, whatever its size.
	n := 0
	for ; n < min(len(q.waiting), maxEntries); n++ {
		bytesLeft -= max(len(q.waiting[n].entry), q.answerSize, answerOverhead)
		if n > 0 && bytesLeft < 0 {
			break
		}
	}

	batch := slices.Clone(q.waiting[:n])
	q.waiting = slices.Delete(q.waiting, 0, n)
	return batch
}

// busMessage is a batch of requests to one node. It is guarded by the mutex of its connection.
type busMessage struct {
	conn     *busConn
	queue    *busQueue
	requests []*busRequest // in the order of the answers; an entry is nil once it is answered
	text     []byte        // nil until sent
	cancel   func()
}

// deadlineOf returns until when to wait for the answers to requests. patient reports that they all have the default
// timeout. That timeout limits the time without progress, not the total time, so the deadline is then [link.MaxWait]
// away; see [wait].
func deadlineOf(requests []*busRequest) (deadline time.Time, patient bool) {
	now := time.Now()
	patient = true
	for _, r := range requests {
		deadline = times.Later(deadline, cmp.Or(r.until, now.Add(DefaultTimeout)))
		patient = patient && r.until.IsZero()
	}
	if patient {
		return now.Add(link.MaxWait), true
	}
	return deadline, false
}

// sendBatch sends one message and distributes its replies. There may be several, because a node answers each request as
// soon as it is decided. replied is called after each reply.
func (b *busConn) sendBatch(q *busQueue, requests []*busRequest, replied func()) {
	deadline, patient := deadlineOf(requests)
	ctx, w := b.client.startWait(b.client.ctx, deadline, patient)
	defer w.stop()

	m := &busMessage{conn: b, queue: q, requests: requests, cancel: w.cancel}
	e := exchange{nodes: []string{b.node}}
	for _, r := range requests {
		e.bytes += len(r.entry)
	}
	out := Message{Op: q.op, Text: m.encode, Unsent: m.unsent}
	if !q.op.Writes() { // a read can be resent, for example after a reconnect
		out.Again = m.encode
	}

	sent, err := w.ask(ctx, b.node, out, e, func(reply []byte) (enough bool) {
		defer replied()
		return m.handleReply(reply)
	})

	// Fail the requests that are left without an answer. The error says whether the node may have received them.
	switch {
	case err == nil:
		err = mux.ErrOverdue
	case errors.Is(err, events.ErrRefused): // the NATS server rejected it, so no node received it
		sent = 0
	}
	for _, r := range m.requests {
		if r != nil && b.Forget(r.number) {
			r.to.Receive(nil, &mux.Error{Sent: sent > 0, Cause: err})
		}
	}
}

// encode is called just before the message is sent. It omits the requests that have been abandoned, which must not
// take effect later.
func (m *busMessage) encode() []byte {
	m.conn.mu.Lock()
	defer m.conn.mu.Unlock()
	// A resend must have the same entries, because answers are matched to requests by their position.
	if m.text != nil {
		return m.text
	}

	m.requests = slices.DeleteFunc(m.requests, func(r *busRequest) bool { return m.conn.pending[r.number] == nil })
	if len(m.requests) == 0 {
		m.cancel()
	}
	for _, r := range m.requests {
		r.sent = true
		m.text = append(m.text, r.entry...)
	}
	return m.text
}

// unsent records that no server accepted the message.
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
	text     []byte // nil if the node answers in a later reply
	size     int    // including the value, even if that was omitted
	tooLarge bool   // the value did not fit in the message
}

// handleReply delivers the answers in reply, and reports whether all requests have been answered.
func (m *busMessage) handleReply(reply []byte) (enough bool) {
	var buffer [64]busAnswer // avoids an allocation for small batches
	list, refused := splitReply(buffer[:0], m.conn.node, m.queue.op, reply)

	b := m.conn
	b.mu.Lock()
	defer b.mu.Unlock()

	if refused { // one refusal answers the whole batch
		list = slices.Repeat(list, len(m.requests))
	}
	if len(list) != len(m.requests) {
		return false
	}

	enough = true
	m.queue.answerSize = 0
	for i, r := range m.requests {
		m.queue.answerSize = max(m.queue.answerSize, list[i].size)
		switch {
		case r == nil || b.pending[r.number] == nil: // answered earlier, or abandoned
		case list[i].text == nil:
			enough = false
			continue
		case list[i].tooLarge && len(list) > 1:
			// The value did not fit beside the other answers, so request it alone.
			b.client.spawn(func() { b.sendBatch(m.queue, []*busRequest{r}, func() {}) })
		default:
			delete(b.pending, r.number)
			r.to.Receive(list[i].text, nil)
		}
		m.requests[i] = nil
	}
	return enough
}

// splitReply appends the entries of reply to list. It returns nil if reply is not from the named node. refused
// reports that the only entry is a refusal.
func splitReply(list []busAnswer, node string, op events.Op, reply []byte) (_ []busAnswer, refused bool) {
	var a events.Answer
	for len(reply) > 0 {
		rest, err := events.NextAnswer(reply, &a)
		isValid := err == nil && isAnswerTo(op, &a) && isOutcomeFrom(node, &a)
		if !isValid || len(list) == events.MaxEntries {
			return nil, false
		}

		entry := busAnswer{text: reply[:len(reply)-len(rest)], tooLarge: op == events.OpGet && a.Code == events.ErrTooLarge}
		entry.size = len(entry.text)
		if entry.tooLarge {
			entry.size += int(min(a.Bytes, events.MaxValue))
		}
		// A node that names itself as the coordinator is still working on the request, and answers in a later reply.
		if a.Status == events.StatusLeft && a.To == a.Node {
			entry.text = nil
		}
		list = append(list, entry)
		reply = rest
	}
	return list, len(list) == 1 && a.Code != ""
}
