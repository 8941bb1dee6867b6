// Package inbox sends NATS requests and dispatches their replies, for the library and for nodes.
//
// One subscription serves all requests of a connection: the last token of a reply's subject is the number of its
// request. A subscription for each request would cost eight times the latency and 525 KB. Unlike a request of nats.go,
// a request here may have many replies, and may be sent again under the same number.
package inbox

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/events/link"
)

// These errors say why a call has ended without its reply.
var (
	ErrOverdue = errors.New("no answer in time")
	ErrClosed  = errors.New("the connection is closing")
)

// Inbox holds the pending requests of one connection. It is safe for concurrent use.
type Inbox struct {
	conn   *nats.Conn
	sub    *nats.Subscription
	prefix string // of all reply subjects, including the last dot; unguessable

	mu      sync.Mutex       // guards what follows
	last    uint64           // number of the latest call
	pending map[uint64]*Call // nil when the inbox is closed
}

// Request holds the subject and the callbacks of a call. The callbacks must not block, and run one at a time.
type Request struct {
	Subject string
	Timeout time.Duration // if 0, the caller ends the call
	// Take receives each reply until it returns true. An empty reply means that there are no responders.
	Take func(reply []byte) (enough bool)
	// Done is called once, after the last Take. The error is nil if Take has returned true.
	Done func(error)
	// Extend, if set, is called when the timeout has passed, and returns how much longer to wait.
	Extend func() time.Duration
	// OnNotice, if set, makes the responder announce a long reply, and receives its size; see [Notice].
	OnNotice func(bytes int)
}

// noticePrefix begins a notice, and the last token of a reply subject that accepts one.
const noticePrefix = "+"

// Notice returns the message that announces a long reply, or nil if the requester does not expect one. NATS delivers a
// message only when it is complete, so without a notice a slow transfer looks like silence.
func Notice(replySubject string, bytes int) []byte {
	token := replySubject[strings.LastIndexByte(replySubject, '.')+1:]
	if bytes < link.LongMessage || !strings.HasPrefix(token, noticePrefix) {
		return nil
	}
	return strconv.AppendInt([]byte(noticePrefix), int64(bytes), 10)
}

// Call is a pending request.
type Call struct {
	Request
	inbox  *Inbox
	number uint64

	mu    sync.Mutex // guards what follows; held while Take runs
	timer *time.Timer
	over  bool // it has ended; the goroutine that sets this calls finish
}

// New subscribes to an inbox. The caller closes conn, after the inbox.
func New(conn *nats.Conn) (in *Inbox, err error) {
	in = &Inbox{conn: conn, prefix: events.NewInbox(conn.Opts.InboxPrefix) + ".", pending: map[uint64]*Call{}}
	in.sub, err = conn.Subscribe(in.Subject(), in.receive)
	if err != nil {
		return nil, fmt.Errorf("subscribe to an inbox: %w", err)
	}
	return in, nil
}

// Subject returns the subject of the inbox's subscription.
func (in *Inbox) Subject() string { return in.prefix + "*" }

// Open registers a call without sending it. If it returns [ErrClosed], Done is not called.
func (in *Inbox) Open(r Request) (*Call, error) {
	c := &Call{Request: r, inbox: in}

	// The timer may fire at once, and expire must not run before c.timer is set.
	c.mu.Lock()
	defer c.mu.Unlock()
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.pending == nil {
		return nil, ErrClosed
	}

	in.last++
	c.number = in.last
	in.pending[in.last] = c
	if r.Timeout > 0 {
		c.timer = time.AfterFunc(r.Timeout, c.expire)
	}
	return c, nil
}

// expire ends the call, unless it is extended.
func (c *Call) expire() {
	c.mu.Lock()
	more := time.Duration(0)
	if c.Extend != nil && !c.over {
		more = c.Extend()
	}
	if more > 0 {
		c.timer.Reset(more)
	}
	c.mu.Unlock()

	if more <= 0 {
		c.End(ErrOverdue)
	}
}

// Pending lists the calls that have not ended.
func (in *Inbox) Pending() []*Call {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Collect(maps.Values(in.pending))
}

// Close ends all calls with [ErrClosed]. It is idempotent.
func (in *Inbox) Close() error {
	in.mu.Lock()
	pending := in.pending
	in.pending = nil
	in.mu.Unlock()

	for _, c := range pending {
		c.End(ErrClosed)
	}

	err := in.sub.Unsubscribe()
	if err == nil || errors.Is(err, nats.ErrConnectionClosed) || errors.Is(err, nats.ErrBadSubscription) {
		return nil
	}
	return fmt.Errorf("close inbox: %w", err)
}

// receive passes a reply to the call whose number is the last token of its subject. It drops a reply to no such call.
func (in *Inbox) receive(m *nats.Msg) {
	number, err := strconv.ParseUint(strings.TrimPrefix(strings.TrimPrefix(m.Subject, in.prefix), noticePrefix), 36, 64)
	if err != nil {
		return
	}

	in.mu.Lock()
	c := in.pending[number]
	in.mu.Unlock()
	if c == nil {
		return
	}

	c.mu.Lock()
	enough := !c.over && !c.takeNotice(m.Data) && c.Take(m.Data)
	c.over = c.over || enough
	c.mu.Unlock()
	if enough {
		c.finish(nil)
	}
}

// takeNotice handles data and reports true if it is a notice. The caller holds mu.
func (c *Call) takeNotice(data []byte) bool {
	if c.OnNotice == nil || !bytes.HasPrefix(data, []byte(noticePrefix)) {
		return false
	}
	// With a limit of 30 bits, the size fits an int on every platform.
	if size, err := strconv.ParseUint(string(data[len(noticePrefix):]), 10, 30); err == nil {
		c.OnNotice(int(size))
	}
	return true
}

// Send publishes the request, for the first time or again. After an error this message was not sent.
func (c *Call) Send(message []byte) error {
	notice := ""
	if c.OnNotice != nil {
		notice = noticePrefix
	}
	return c.inbox.conn.PublishRequest(c.Subject, c.inbox.prefix+notice+strconv.FormatUint(c.number, 36), message)
}

// End ends the call with err, unless it is over. Take is not called after End has returned.
func (c *Call) End(err error) {
	c.mu.Lock()
	wasOver := c.over
	c.over = true
	c.mu.Unlock()
	if !wasOver {
		c.finish(err)
	}
}

// finish forgets the call, and reports its result.
func (c *Call) finish(err error) {
	if c.timer != nil {
		c.timer.Stop()
	}
	c.inbox.mu.Lock()
	delete(c.inbox.pending, c.number)
	c.inbox.mu.Unlock()
	c.Done(err)
}
