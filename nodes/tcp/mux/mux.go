// Package mux asks a node many things at a time over one connection.
//
// Each request has a number, and its reply names that number: replies come when they
// are ready, in any order, so that nobody waits for what somebody else has asked. On the
// wire a request is a command of the Redis protocol with three arguments, and so is a
// reply with two:
//
//	NUMBER OP MESSAGE     17 get {"key":"greeting"}
//	NUMBER ANSWER         17 {"node":"mac","status":"found","size":5} hello
//
// A third argument of a request names the node that is to answer, where that is another one.
//
// A [Conn] is the asking side. It is used by clients and by nodes. It imports events and
// resp, and opens no socket.
package mux

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/events/link"
	"dht/nodes/tcp/resp"
)

// OpPing asks whether anybody is there; the answer is empty.
const OpPing events.Op = "ping"

// Receiver gets the reply to one request. Receive is called once, by the goroutine that reads
// the connection: it must not block, and the reply is valid only until it returns. err is
// a [*Error] where no reply will come.
type Receiver interface {
	Receive(reply []byte, err error)
}

// Error is why no reply came. Sent says that the node may have got the request.
type Error struct {
	Sent  bool
	Cause error
}

func (e *Error) Error() string { return e.Cause.Error() }
func (e *Error) Unwrap() error { return e.Cause }

// Refusal is what a node of a version before numbers says in place of a reply: a Redis error.
type Refusal struct{ Text string }

func (e *Refusal) Error() string { return fmt.Sprintf("unexpected reply %q", e.Text) }

// ErrIdle ends a connection that has not been used for a while.
var ErrIdle = errors.New("the connection was idle")

// ErrOverdue is the cause when a reply did not come in time.
var ErrOverdue = errors.New("no answer in time")

var (
	errBusy  = fmt.Errorf("%w: too many requests are under way on one connection", events.ErrBusy)
	errEnded = errors.New("the connection was closed")
	errReply = fmt.Errorf("%w: a reply without a number", events.ErrBadRequest)
)

const (
	maxOpen     = 8192      // requests without a reply
	maxQueued   = 64 << 20  // bytes that are not written yet
	smallWrite  = 16 << 10  // bytes that fit into the send buffer of any socket, even if the node has stopped reading
	keptBuffer  = 256 << 10 // the largest buffer that is kept for the next read or write
	writeWithin = 5 * time.Second
	idleFor     = time.Minute // after which a connection is dropped
)

// Conn is one connection to a node. Requests may be sent before it runs; once it has failed it is of no more
// use. Safe for concurrent use.
type Conn struct {
	// Link is the estimate that timeouts follow, and that counts long requests. It may be replaced before use.
	Link *link.Estimate

	sending, receiving atomic.Bool // a long message

	wake chan struct{} // holds a token while the writer has something to do
	gone chan struct{} // closed when the connection has failed

	mu      sync.Mutex // guards what follows
	conn    net.Conn   // nil until it runs
	early   []Request  // from before that: the first ones
	ordered bool       // the node knows no numbers, and answers in the order of asking
	order   []uint64   // which that is: numbers of requests without a reply
	pending map[uint64]waiting
	sweeper *time.Timer // gives up what is overdue
	sweepAt time.Time   // when it does; zero: nothing will be
	last    uint64      // number that was given
	before  uint64      // the same, when it was looked whether anybody uses the connection
	handed  uint64      // the last number whose request was handed to the connection
	open    int         // requests without a reply, those included for which nobody waits any more
	unacked int         // bytes of those requests, or more
	out     []byte      // not yet written
	spare   []byte      // for out, when that is being written
	writing bool
	pinging bool           // a ping for patient requests is in flight
	long    map[uint64]int // sizes of the long requests without a reply
	err     error          // why it failed
	activity
}

// New returns a connection that queues until it runs.
func New() *Conn {
	return &Conn{Link: &link.Estimate{}, wake: make(chan struct{}, 1), gone: make(chan struct{}),
		pending: map[uint64]waiting{}, long: map[uint64]int{}, activity: activity{heard: time.Now()}}
}

// Request is what a node is asked.
type Request struct {
	Op      events.Op
	Message []byte
	Node    string // that is to answer; empty: the one at the other end, which else hands it on

	// Until is a deadline. If it and Timeout are zero, the caller ends the request; see [Conn.Forget].
	Until time.Time
	// Timeout is how long to wait without progress on a fast link. It grows with the round trip and with long requests
	// in flight, up to [link.MaxWait].
	Timeout time.Duration
	// Patient says that the node limits the time of the request itself. Timeout then counts only while the node does
	// not answer pings.
	Patient bool
	// Batched says that the sender has already combined what it could, so the request need not wait for others.
	Batched bool
}

// Send asks; r.Message is not used after it has returned. An error is a [*Error], and then nothing was sent and to is
// not called.
func (c *Conn) Send(r Request, to Receiver) (number uint64, err error) {
	w := newWaiting(&r, to)
	w.size = len(r.Message) + frameOverhead
	c.mu.Lock()
	switch {
	case c.err != nil:
		err = c.err
	case c.open >= maxOpen || len(c.out)+len(r.Message) > maxQueued:
		err = errBusy
	}
	if err != nil {
		c.mu.Unlock()
		return 0, &Error{Cause: err}
	}
	immediate := (c.open == 0 || r.Batched) && !c.writing && len(c.out) == 0
	if c.open == 0 {
		c.unacked = 0 // it may still count requests that were given up
	}
	c.last++
	c.open, c.unacked, number = c.open+1, c.unacked+w.size, c.last
	if !w.sent.IsZero() {
		c.sweepBy(w.sent.Add(w.timeout / 2))
	}
	c.pending[number] = w
	if len(r.Message) >= link.LongMessage {
		c.beginTransfer(number, len(r.Message))
	}
	if c.conn == nil {
		r.Message = bytes.Clone(r.Message)
		c.early = append(c.early, r)
		c.mu.Unlock()
		return number, nil
	}
	c.encode(number, &r)
	if immediate && c.unacked <= smallWrite { // this cannot block, and saves waking the writer
		c.write()
	}
	more := len(c.out) > 0 && !c.writing
	c.mu.Unlock()
	if more {
		c.wakeWriter()
	}
	return number, nil
}

// encode appends a request to what is to be written. mu must be held.
func (c *Conn) encode(number uint64, r *Request) {
	c.out = r.append(c.out, number, c.ordered)
	if c.ordered {
		c.order = append(c.order, number)
	}
}

// Waits reports whether anybody waits for a reply.
func (c *Conn) Waits() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.pending) > 0
}

// Forget says that nobody waits for a reply any more. It reports false when the receiver has been called, or is
// being called.
func (c *Conn) Forget(number uint64) (waits bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, waits = c.pending[number]
	delete(c.pending, number)
	return waits
}

// Heard is when something came last on the connection.
func (c *Conn) Heard() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.heard
}

func (c *Conn) wakeWriter() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// Run sends and receives over conn, on which the node knows already who asks, until that fails. It closes conn,
// and returns why when everybody who waits has a reply or an error. ordered says that the node is of a version
// before numbers.
func (c *Conn) Run(conn net.Conn, ordered bool) error {
	c.mu.Lock()
	if failed := c.err; failed != nil {
		c.mu.Unlock()
		_ = conn.Close()
		return failed
	}
	c.conn, c.ordered, c.heard = conn, ordered, time.Now()
	for i := range c.early {
		number := c.firstEarly() + uint64(i)
		if _, waits := c.pending[number]; waits {
			c.encode(number, &c.early[i])
		} else { // it was given up, and must not be done any more
			c.open--
			c.endTransfer(number)
		}
	}
	c.early = nil
	c.mu.Unlock()
	c.wakeWriter()
	_ = conn.SetReadDeadline(time.Now().Add(idleFor))
	var writer sync.WaitGroup
	writer.Go(c.writeAll)
	c.Fail(c.read(conn))
	writer.Wait()
	return c.err // which does not change any more
}

// firstEarly returns the number of c.early[0]. The caller holds mu.
func (c *Conn) firstEarly() uint64 { return c.last + 1 - uint64(len(c.early)) }

// BeginDial returns a function to call if the dial that begins now is refused. It fails only the requests so far, since
// the node may have started before a later one was made. If there are later ones it reports true, and the caller dials
// again. Otherwise the connection has failed.
func (c *Conn) BeginDial() (refused func(error) (redial bool)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.last
	return func(err error) bool {
		c.mu.Lock()
		if c.last == last || c.err != nil {
			c.failAndUnlock(err)
			return false
		}
		var failed []Receiver
		for number := c.firstEarly(); number <= last; number++ {
			if w, waits := c.pending[number]; waits {
				failed = append(failed, w.to)
			}
			delete(c.pending, number)
			c.endTransfer(number)
			c.early, c.open = c.early[1:], c.open-1
		}
		c.mu.Unlock()
		for _, to := range failed {
			to.Receive(nil, &Error{Cause: err})
		}
		return true
	}
}

// writeAll writes what is queued, all of it at a time.
func (c *Conn) writeAll() {
	for {
		select {
		case <-c.wake:
		case <-c.gone:
			return
		}
		runtime.Gosched() // whoever was just answered gets to ask again first
		c.mu.Lock()
		for len(c.out) > 0 && !c.writing && c.err == nil {
			c.write()
		}
		c.mu.Unlock()
	}
}

// write writes what is queued. mu must be held, and is released meanwhile.
func (c *Conn) write() {
	out := c.out
	c.out, c.spare, c.writing = c.spare[:0], nil, true
	c.handed = c.last
	c.mu.Unlock()
	_ = c.conn.SetWriteDeadline(time.Now().Add(c.Link.Timeout(writeWithin) + link.TransferTime(len(out))))
	_, err := c.conn.Write(out)
	if err != nil {
		c.Fail(err)
	}
	c.mu.Lock()
	if c.writing = false; cap(out) <= keptBuffer {
		c.spare = out
	}
}

// read hands out replies until the connection fails.
func (c *Conn) read(conn net.Conn) error {
	in := resp.NewReader(conn, resp.Limits{Args: 2, Bulk: 128 << 20, Command: 128 << 20})
	in.Keep = keptBuffer
	next := c.next
	if c.ordered {
		next = c.nextOrdered
	}
	for {
		for more := true; more; {
			var err error
			if more, err = next(in); err != nil {
				return err
			}
		}
		in.Release()
		c.receiving.Store(in.Buffered() >= link.LongMessage/4)
		if err := c.fill(in, conn); err != nil {
			return err
		}
		c.mu.Lock()
		c.heard = time.Now()
		c.mu.Unlock()
	}
}

// fill waits for more. A connection that nobody has used for [idleFor] ends.
func (c *Conn) fill(in *resp.Reader, conn net.Conn) error {
	for {
		err := in.Fill()
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		c.mu.Lock()
		unused := c.last == c.before && c.open == 0
		c.before = c.last
		c.mu.Unlock()
		if unused {
			return ErrIdle
		}
		_ = conn.SetReadDeadline(time.Now().Add(idleFor))
	}
}

// next hands out a reply that has arrived; false: there is none.
func (c *Conn) next(in *resp.Reader) (ok bool, err error) {
	args, ok, err := in.Next()
	if !ok || err != nil {
		return false, err
	}
	if len(args) != 2 {
		return false, errReply
	}
	number, err := strconv.ParseUint(string(args[0]), 10, 64)
	if err != nil {
		return false, errReply
	}
	return true, c.hand(number, args[1], nil)
}

// nextOrdered is next of a node that answers in the order of asking.
func (c *Conn) nextOrdered(in *resp.Reader) (ok bool, err error) {
	reply, ok, err := in.NextReply()
	if !ok || err != nil {
		return false, err
	}
	if reply.Kind != '$' {
		err = &Refusal{string(reply.Text)}
	}
	c.mu.Lock()
	number := uint64(0)
	if len(c.order) > 0 {
		number, c.order = c.order[0], c.order[1:]
	}
	c.mu.Unlock()
	return true, c.hand(number, reply.Text, err)
}

// hand gives a reply to who waits for it.
func (c *Conn) hand(number uint64, reply []byte, refused error) error {
	c.mu.Lock()
	if number == 0 || number > c.handed {
		c.mu.Unlock()
		return fmt.Errorf("%w: a reply to unknown request %d", events.ErrBadRequest, number)
	}
	w := c.pending[number]
	delete(c.pending, number)
	c.open, c.unacked = c.open-1, c.unacked-w.size
	c.endTransfer(number)
	c.mu.Unlock()
	if w.size >= link.LongMessage && !w.sent.IsZero() {
		c.Link.ObserveTransfer(w.size, time.Since(w.sent))
	}
	if w.to != nil {
		w.to.Receive(reply, refused)
	}
	return nil
}

// Fail ends the connection; everybody who waits gets err. Only the first call counts.
func (c *Conn) Fail(err error) {
	if errors.Is(err, io.EOF) {
		err = errEnded
	}
	c.mu.Lock()
	c.failAndUnlock(err)
}

func (c *Conn) failAndUnlock(err error) {
	if c.err != nil {
		c.mu.Unlock()
		return
	}
	c.err = err
	all, handed := c.pending, c.handed
	c.pending, c.out = nil, nil
	for number := range c.long {
		c.endTransfer(number)
	}
	if c.conn != nil {
		_ = c.conn.Close()
	}
	c.mu.Unlock()
	close(c.gone)
	for number, w := range all {
		w.to.Receive(nil, &Error{Sent: number <= handed, Cause: err})
	}
}
