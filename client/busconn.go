package client

import (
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
	op         events.Op
	under      bool // a message has no reply yet
	waiting    []*busRequest
	answerSize int // of the longest answer in the last reply: the next ones may be as long
}

// busRequest is one request, and who waits for the reply.
type busRequest struct {
	number uint64
	entry  []byte
	to     mux.Receiver
	sent   bool
}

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
		q = &busQueue{op: r.Op}
		b.queues[r.Op] = q
	}
	b.last++
	one := &busRequest{number: b.last, entry: slices.Clone(r.Message), to: to}
	b.open[one.number] = one
	if q.waiting = append(q.waiting, one); !q.under || b.client.unshared {
		b.begin(q)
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

// withdraw forgets a request unless it was sent, and reports whether it did. Then it never will be sent.
func (b *busConn) withdraw(number uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r := b.open[number]; r == nil || r.sent {
		return false
	}
	delete(b.open, number)
	return true
}

// begin sends what waits. mu must be held.
func (b *busConn) begin(q *busQueue) {
	q.under = true
	b.client.spawn(func() {
		runtime.Gosched() // who was just answered gets to ask again first
		goOn := sync.OnceFunc(func() { b.goOn(q) })
		defer goOn()
		defer time.AfterFunc(silentAfter, goOn).Stop() // a silent node must not hold up what waits
		b.exchange(q, b.next(q), goOn)
	})
}

// goOn sends what has come while a message was under way.
func (b *busConn) goOn(q *busQueue) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if q.under = false; len(q.waiting) > 0 {
		b.begin(q)
	}
}

const (
	maxShared   = 256 << 10 // bytes of the requests that share a message, and of their answers
	usualAnswer = 256       // bytes of an answer without a value, at most
)

// next takes as many of the requests that wait as fit one message, and whose answers are likely to.
func (b *busConn) next(q *busQueue) []*busRequest {
	b.mu.Lock()
	defer b.mu.Unlock()
	room, most := min(maxShared, b.client.transport.MaxMessage()), events.MaxEntries
	if b.client.unshared {
		most = 1
	}
	n := 0
	for ; n < min(len(q.waiting), most); n++ {
		if room -= max(len(q.waiting[n].entry), q.answerSize, usualAnswer); n > 0 && room < 0 {
			break
		}
	}
	taken := slices.Clone(q.waiting[:n])
	q.waiting = slices.Delete(q.waiting, 0, n)
	return taken
}
