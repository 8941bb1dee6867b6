package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/bus/inbox"
)

// busTransport asks over NATS.
type busTransport struct {
	conn         *nats.Conn
	owned        bool // the connection was made here
	subjects     events.Subjects
	inbox        *inbox.Inbox
	closed       chan struct{}
	closeOnce    sync.Once
	userSubjects atomic.Bool   // the user has subjects of its own, see [events.Subjects.Of]
	checkedAt    atomic.Uint64 // how many reconnects there were when that was looked at

	mu          sync.Mutex         // guards what follows
	reconnected chan struct{}      // closed and replaced when the connection has found another server
	denied      denial             // of the inbox: no reply can come
	heartbeats  *nats.Subscription // nil before they are heard
}

var _ Transport = (*busTransport)(nil)

// errNotSentInTime says that there was no time left to ask.
var errNotSentInTime = fmt.Errorf("%w: the time for it was over before it was sent", events.ErrUnreachable)

// resendDelay is the pause after which a message that could not be sent is tried
// again: the connection is moving to another server.
const resendDelay = 20 * time.Millisecond

func newBusTransport(conn *nats.Conn, owned bool, subjects events.Subjects) (*busTransport, error) {
	replies, err := inbox.New(conn)
	if err != nil {
		return nil, err
	}
	t := &busTransport{conn: conn, owned: owned, subjects: subjects, inbox: replies, closed: make(chan struct{}),
		reconnected: make(chan struct{})}
	before := conn.ErrorHandler()
	conn.SetErrorHandler(func(conn *nats.Conn, sub *nats.Subscription, err error) {
		t.onError(err)
		if before != nil {
			before(conn, sub, err)
		}
	})
	moved := conn.ReconnectHandler()
	conn.SetReconnectHandler(func(conn *nats.Conn) {
		t.onReconnect()
		if moved != nil {
			moved(conn)
		}
	})
	return t, nil
}

// onReconnect has sent again what is under way: it, or its replies, may be lost with a server.
func (t *busTransport) onReconnect() {
	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.reconnected)
	t.reconnected = make(chan struct{})
}

// nextReconnect is closed when the connection has found another server.
func (t *busTransport) nextReconnect() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.reconnected
}

// errNoResponders is that a user has no subjects of its own.
var errNoResponders = fmt.Errorf("%w: nobody listens there", events.ErrRefused)

// openCall makes a request pending; done delivers how it has ended. Only a trial ends because nobody listens. Nothing else
// can rest on that word of a server: one silent observer of dht.> keeps it from being sent.
func (t *busTransport) openCall(subject string, take func([]byte) bool, trial bool) (*inbox.Call, <-chan error, error) {
	done, refusal := make(chan error, 1), error(nil)
	call, err := t.inbox.Open(inbox.Request{Subject: subject,
		Take: func(reply []byte) bool {
			if len(reply) > 0 {
				return take(reply)
			}
			if trial {
				refusal = errNoResponders
			}
			return trial
		},
		Done: func(err error) { done <- cmp.Or(err, refusal) }})
	if err != nil {
		return nil, nil, noServerError(err)
	}
	t.mu.Lock()
	denied := t.denied
	t.mu.Unlock()
	if denied.err != nil && denied.reconnects == t.conn.Stats().Reconnects {
		call.End(denied.err)
	}
	return call, done, nil
}

func noServerError(why error) error {
	return fmt.Errorf("%w: no NATS server can be reached: %v", events.ErrUnreachable, why)
}

// activeSubjects are the subjects on which this client asks, and hears of changes.
func (t *busTransport) activeSubjects() events.Subjects {
	if t.userSubjects.Load() {
		return t.subjects.Of(t.conn.Opts.User)
	}
	return t.subjects
}

// Ask implements [Transport]. A user who may use some keys only asks on subjects of its own, others on everybody's.
// Every user may ask for info on the right ones: when that is refused the client tries the others.
func (t *busTransport) Ask(ctx context.Context, to string, m Message, take func([]byte) bool) (sent int, err error) {
	own := t.userSubjects.Load()
	sent, err = t.request(ctx, to, m, take, false)
	switch {
	case !errors.Is(err, events.ErrRefused) || t.conn.Opts.User == "":
		return sent, err
	case m.Op != events.OpInfo:
		// Nodes disconnect a user whose rights change. So after a reconnect the subjects may be others, for the next request.
		if now := t.conn.Stats().Reconnects; t.checkedAt.Swap(now) != now {
			_, _ = t.Ask(ctx, to, idempotentMessage(events.OpInfo, nil), func([]byte) bool { return true })
		}
		return sent, err
	}
	t.userSubjects.Store(!own)
	var answered atomic.Bool
	again, refused := t.request(ctx, to, m, func(reply []byte) bool { answered.Store(true); return take(reply) }, true)
	if !answered.Load() { // silence proves nothing: the refusal may be on its way
		t.userSubjects.Store(own)
	}
	if refused == nil {
		return again, nil
	}
	return sent, err
}

func (t *busTransport) request(ctx context.Context, to string, m Message, take func([]byte) bool, trial bool) (
	sent int, err error) {
	subject := t.activeSubjects().Broadcast(m.Op)
	if to != "" {
		subject = t.activeSubjects().Node(to, m.Op)
	}
	call, done, err := t.openCall(subject, take, trial)
	if err != nil {
		return 0, err
	}
	defer call.End(nil)
	again := time.NewTimer(halfRemaining(ctx))
	defer again.Stop()
	for {
		text, moved := m.next(sent), t.nextReconnect()
		switch over := ctx.Err() != nil; {
		case over && sent == 0: // nobody waits for it any more
			m.unsent(sent)
			return 0, errNotSentInTime
		case over:
			return sent, nil
		}
		err := call.Send(text)
		if err != nil {
			m.unsent(sent)
		}
		switch {
		case errors.Is(err, nats.ErrMaxPayload):
			return sent, fmt.Errorf("%w: the message has %d bytes, the bus carries %d",
				events.ErrTooLarge, len(text), t.conn.MaxPayload())
		case err != nil:
			again.Reset(resendDelay)
		default:
			if sent++; m.Again == nil {
				again.Stop()
				moved = nil
			}
		}
		select {
		case err = <-done:
			if !errors.Is(err, inbox.ErrClosed) {
				return sent, err
			}
		case <-again.C:
			continue
		case <-moved:
			continue
		case <-ctx.Done():
		}
		if sent == 0 {
			return 0, noServerError(err)
		}
		return sent, nil
	}
}

// halfRemaining is half the time that ctx leaves: when a reply has not come by then,
// the request or the reply was lost with a server, and is sent once more.
func halfRemaining(ctx context.Context) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return time.Second
	}
	return time.Until(deadline) / 2
}

func (t *busTransport) MaxMessage() int { return int(t.conn.MaxPayload()) }

func (t *busTransport) Close() (err error) {
	t.closeOnce.Do(func() {
		close(t.closed)
		if err = t.inbox.Close(); t.owned {
			t.conn.Close()
			err = nil
			return
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.heartbeats != nil {
			err = errors.Join(err, t.heartbeats.Unsubscribe())
		}
		if errors.Is(err, nats.ErrConnectionClosed) {
			err = nil
		}
	})
	if err != nil {
		return fmt.Errorf("close client: %w", err)
	}
	return nil
}

// subscribeHeartbeats calls take with the beats of all nodes until the transport is closed. Only
// the first call counts. Who may not hear them holds all nodes for up.
func (t *busTransport) subscribeHeartbeats(take func(events.Beat)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.heartbeats != nil {
		return
	}
	t.heartbeats, _ = t.conn.Subscribe(t.subjects.Beats(), func(m *nats.Msg) {
		if b, err := events.DecodeBeat(m.Data); err == nil && m.Subject == t.subjects.Beat(b.Node) {
			take(b)
		}
	})
}

func busOf(t Transport) *busTransport {
	switch t := t.(type) {
	case *busTransport:
		return t
	case sharedTransport:
		return busOf(t.Transport)
	}
	return nil
}

// denial is that the NATS server does not let this client subscribe to its inbox.
type denial struct {
	err        error
	reconnects uint64 // that there were then: a later connection may be allowed more
}

// permissionError says in our words what a NATS server does not permit; nil where err is
// something else.
func permissionError(err error) (v events.Violation, refusal error) {
	if err == nil || !errors.Is(err, nats.ErrPermissionViolation) {
		return v, nil
	}
	v = events.ReadViolation(err.Error())
	op := events.Op(v.Subject[strings.LastIndexByte(v.Subject, '.')+1:])
	if role := access.Needs(op); !v.Subscribe && role != access.Node {
		return v, fmt.Errorf("%w: %s takes %s: the NATS server does not let you %s", events.ErrRefused, op,
			role.WithArticle(), v)
	}
	return v, fmt.Errorf("%w: the NATS server does not let you %s", events.ErrRefused, v)
}

// onError ends the calls that a NATS server does not permit: nothing will come of
// them, and nothing else says so.
func (t *busTransport) onError(err error) {
	v, refusal := permissionError(err)
	if refusal == nil {
		return
	}
	all := v.Subscribe && v.Subject == t.inbox.Subject()
	if all {
		t.mu.Lock()
		t.denied = denial{refusal, t.conn.Stats().Reconnects}
		t.mu.Unlock()
	}
	for _, call := range t.inbox.Pending() {
		if all || !v.Subscribe && v.Subject == call.Subject {
			call.End(refusal)
		}
	}
}

// flushTimeout is what a NATS server has to say that something is not permitted.
const flushTimeout = 2 * time.Second

// Subscribed waits until the NATS server has heard of all that was sent on conn,
// and returns [events.ErrRefused] when it does not permit to subscribe or publish
// to one of subjects. Without a connection it cannot say so.
func Subscribed(ctx context.Context, conn *nats.Conn, subjects ...string) error {
	if !conn.IsConnected() {
		return nil
	}
	within, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	if err := conn.FlushWithContext(within); err != nil {
		return err
	}
	if v, refusal := permissionError(conn.LastError()); slices.Contains(subjects, v.Subject) {
		return refusal
	}
	return nil
}
