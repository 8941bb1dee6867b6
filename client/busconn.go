package client

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"dht/events"
	"dht/nodes/tcp/mux"
)

// busConn leads to one node over the bus. Requests for one operation share messages: one message waits for its
// first reply, and what comes meanwhile goes with the next one. Safe for concurrent use.
type busConn struct {
	client *Client
	node   string

	mu     sync.Mutex // guards what follows, and the requests
	last   uint64
	open   map[uint64]*busRequest
	queues map[events.Op]*busQueue
}

// busQueue is what waits for the next message for one operation.
type busQueue struct {
	under   bool // a message has no reply yet
	waiting []*busRequest
}

// busRequest is one request, and who waits for the reply.
type busRequest struct {
	number uint64
	entry  []byte
	to     mux.Receiver
}

var errSilent = errors.New("no answer in time")

func newBusConn(c *Client, node string) *busConn {
	return &busConn{client: c, node: node, open: map[uint64]*busRequest{}, queues: map[events.Op]*busQueue{}}
}

// Send implements [nodeConn].
func (b *busConn) Send(r mux.Request, to mux.Receiver) (number uint64, err error) {
	if room := b.client.transport.MaxMessage(); len(r.Message) > room {
		return 0, &mux.Error{Cause: fmt.Errorf("%w: a request of %d bytes does not fit the bus, which carries messages of %d",
			events.ErrTooLarge, len(r.Message), room)}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	q := b.queues[r.Op]
	if q == nil {
		q = &busQueue{}
		b.queues[r.Op] = q
	}
	b.last++
	one := &busRequest{number: b.last, entry: slices.Clone(r.Message), to: to}
	b.open[one.number] = one
	if q.waiting = append(q.waiting, one); !q.under || b.client.unshared {
		b.begin(r.Op, q)
	}
	return one.number, nil
}

// Forget implements [nodeConn].
func (b *busConn) Forget(number uint64) (waits bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, waits = b.open[number]
	delete(b.open, number)
	return waits
}

// begin sends what waits. mu must be held.
func (b *busConn) begin(op events.Op, q *busQueue) {
	q.under = true
	b.client.spawn(func() {
		runtime.Gosched() // who was just answered gets to ask again first
		b.carry(op, q)
	})
}

// next takes as much as one message may have of what waits.
func (b *busConn) next(q *busQueue) (message []*busRequest, text []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	room, taken, most := b.client.transport.MaxMessage(), 0, events.MaxEntries
	if b.client.unshared {
		most = 1
	}
	for _, r := range q.waiting {
		if len(message) == most || len(message) > 0 && len(text)+len(r.entry) > min(mostShared, room) {
			break
		}
		taken++
		if b.open[r.number] == r { // else nobody waits for it any more
			message, text = append(message, r), append(text, r.entry...)
		}
	}
	q.waiting = slices.Delete(q.waiting, 0, taken)
	return message, text
}

// mostShared bounds the bytes of requests that share a message.
const mostShared = 256 << 10

// carry sends one message and hands out its replies: a node answers an entry when that is decided.
func (b *busConn) carry(op events.Op, q *busQueue) {
	message, text := b.next(q)
	if len(message) == 0 {
		b.goOn(op, q)
		return
	}
	ctx, cancel := context.WithTimeout(b.client.ctx, b.client.timeout)
	defer cancel()
	var once sync.Once
	goOn := func() { once.Do(func() { b.goOn(op, q) }) }
	defer goOn()
	defer time.AfterFunc(silentAfter, goOn).Stop() // what waits is not for a node that is silent to hold up
	m := Message{Op: op, Text: func() []byte { return text }}
	if !op.Writes() { // the node may be asked again, as the connection may have moved to another server
		m.Again = m.Text
	}
	sent, err := b.client.transport.Ask(ctx, b.node, m, func(reply []byte) (enough bool) {
		enough = b.hand(op, message, reply)
		goOn()
		return enough
	})
	switch {
	case err == nil:
		err = errSilent
	case errors.Is(err, events.ErrRefused): // by a NATS server, before any node had it
		sent = 0
	}
	for _, r := range message {
		if b.Forget(r.number) {
			r.to.Receive(nil, &mux.Error{Sent: sent > 0, Cause: err})
		}
	}
}

// goOn sends what has come while a message was under way.
func (b *busConn) goOn(op events.Op, q *busQueue) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if q.under = false; len(q.waiting) > 0 {
		b.begin(op, q)
	}
}

// hand gives each request its answer, and reports whether none waits for one any more.
func (b *busConn) hand(op events.Op, message []*busRequest, reply []byte) (enough bool) {
	var entries [events.MaxEntries][]byte
	n := 0
	var a events.Answer
	for rest := reply; len(rest) > 0; n++ {
		entry := rest
		var err error
		if rest, err = events.NextAnswer(rest, &a); err != nil || n == len(message) || !answers(op, &a) {
			return false // somebody else's
		}
		if entries[n] = entry[:len(entry)-len(rest)]; a.Status == events.StatusLeft && a.To == a.Node {
			entries[n] = nil // it answers that later
		}
	}
	refused := n == 1 && a.Code != "" // all of them at once
	if n != len(message) && !refused {
		return false
	}
	enough = true
	for i, r := range message {
		entry := entries[i]
		if refused {
			entry = entries[0]
		}
		if entry == nil {
			enough = false
		} else if b.Forget(r.number) {
			r.to.Receive(entry, nil)
		}
	}
	return enough
}
