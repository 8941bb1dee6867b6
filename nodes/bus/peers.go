package bus

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"dht/events"
	"dht/nodes/bus/inbox"
	"dht/nodes/coordinator"
)

// Peers asks other nodes over NATS, for a coordinator: nodes to which no TCP path
// leads. Safe for concurrent use.
type Peers struct {
	// OnTimeout is called with a node that has not answered in time, and when it was asked. It must not block, and is
	// set before anybody is asked.
	OnTimeout func(node string, asked time.Time)

	conn     *nats.Conn
	subjects events.Subjects
	clock    *events.Clock
	timeout  time.Duration
	inbox    *inbox.Inbox
}

// NewPeers returns peers that have timeout to answer; 0 is 2 s. The caller closes
// conn, after the peers.
func NewPeers(conn *nats.Conn, subjects events.Subjects, clock *events.Clock, timeout time.Duration) (*Peers, error) {
	if timeout <= 0 {
		timeout = 2 * time.Second
	}
	replies, err := inbox.New(conn)
	if err != nil {
		return nil, err
	}
	return &Peers{OnTimeout: func(string, time.Time) {}, conn: conn, subjects: subjects, clock: clock,
		timeout: timeout, inbox: replies}, nil
}

// Peer is the node called name.
func (p *Peers) Peer(name string) *Peer { return &Peer{peers: p, name: name} }

var errNoBus = errors.New("no NATS server can be reached")

// Close ends what is under way. It is idempotent.
func (p *Peers) Close() error { return p.inbox.Close() }

// Peer is one of them. The bus hands over messages of one kind in their order, and
// those of several kinds in any: a write waits as long as writes of another kind are
// under way.
type Peer struct {
	peers *Peers
	name  string

	mu       sync.Mutex // guards what follows
	op       events.Op  // of the writes that are under way
	inFlight int        // how many those are
	queue    []*message // of writes that wait
}

// message is one message to a peer, with as many requests as the bus carries.
type message struct {
	peer    *Peer
	op      events.Op
	text    []byte
	n       int           // requests; 0 where it is forwarded, and its reply with it
	timeout time.Duration // the peer has to answer
	raw     bool          // its requests are
	done    func(reply, error)
}

// reply is what a peer answers: to each request, or as it came where the message was
// forwarded.
type reply struct {
	answers []events.Answer
	text    []byte
}

// Send implements [coordinator.Peer]. What the bus cannot carry at once goes in
// several messages.
func (p *Peer) Send(op events.Op, reqs []events.Request, done func([]events.Answer, error)) {
	for i := range reqs {
		reqs[i].Left = p.peers.timeout.Milliseconds()
	}
	room := int(p.peers.conn.MaxPayload())
	parts := split(reqs, room)
	all := join(len(parts), done)
	for i, part := range parts {
		m := &message{peer: p, op: op, text: events.AppendRequests(nil, part...), n: len(part), timeout: p.peers.timeout,
			raw: part[0].Raw, done: func(r reply, err error) { all(i, r.answers, err) }}
		if len(m.text) > room {
			all(i, []events.Answer{p.tooLarge(len(m.text), room)}, nil)
			continue
		}
		p.enqueue(m)
	}
}

// Forward hands on a message as it came, and its reply as it comes. The peer has the
// time within to answer, or the usual where that is longer. done is called once, maybe
// before Forward returns, and must not block; text must stay untouched until then.
func (p *Peer) Forward(op events.Op, text []byte, within time.Duration, done func(reply []byte, err error)) {
	if room := int(p.peers.conn.MaxPayload()); len(text) > room {
		done(events.AppendAnswers(nil, p.tooLarge(len(text), room)), nil)
		return
	}
	p.enqueue(&message{peer: p, op: op, text: text, timeout: max(within, p.peers.timeout),
		done: func(r reply, err error) { done(r.text, err) }})
}

func (p *Peer) tooLarge(size, room int) events.Answer {
	err := fmt.Errorf("%w: the request has %d bytes, the bus to %s carries %d", events.ErrTooLarge, size, p.name, room)
	return events.Answer{Node: p.name, Status: events.StatusError, Code: events.ErrTooLarge, Error: err.Error()}
}

// sizeFieldLen is what the size of a value adds to a head that is not the last.
const sizeFieldLen = len(`,"size":1048576`)

// split cuts requests into messages that the bus can carry. Of those that give back
// an old value a node takes one a message.
func split(reqs []events.Request, room int) (parts [][]events.Request) {
	from, size, old := 0, 0, 0
	var entry []byte
	for i := range reqs {
		entry = events.AppendRequests(entry[:0], reqs[i])
		n := len(entry) + sizeFieldLen
		if i > from && (size+n > room || reqs[i].Old && old > 0) {
			parts = append(parts, reqs[from:i])
			from, size, old = i, 0, 0
		}
		if size += n; reqs[i].Old {
			old++
		}
	}
	return append(parts, reqs[from:])
}

// join calls done once, when every part is answered, with all answers in order; or
// with the first error.
func join(parts int, done func([]events.Answer, error)) func(i int, answers []events.Answer, err error) {
	if parts == 1 {
		return func(_ int, answers []events.Answer, err error) { done(answers, err) }
	}
	var mu sync.Mutex
	lists, missing, failed := make([][]events.Answer, parts), parts, error(nil)
	return func(i int, answers []events.Answer, err error) {
		mu.Lock()
		lists[i] = answers
		if missing--; err != nil && failed == nil {
			failed = err
		}
		ready := missing == 0
		mu.Unlock()
		switch {
		case !ready:
		case failed != nil:
			done(nil, failed)
		default:
			done(slices.Concat(lists...), nil)
		}
	}
}

// ordered reports whether a message waits for writes of another kind, and they for it.
// One that may take longer than usual holds up nobody. A raw one may end an intent that the others wait for.
func (m *message) ordered() bool { return m.op.Writes() && !m.raw && m.timeout <= m.peer.peers.timeout }

// enqueue sends a message, or lets it wait for writes of another kind.
func (p *Peer) enqueue(m *message) {
	if m.ordered() {
		p.mu.Lock()
		if len(p.queue) > 0 || p.inFlight > 0 && p.op != m.op {
			p.queue = append(p.queue, m)
			p.mu.Unlock()
			return
		}
		p.op = m.op
		p.inFlight++
		p.mu.Unlock()
	}
	p.peers.publish(m)
}

// writeDone sends the writes that waited for the one that has ended. Where that had no
// answer they are not sent: the peer would be waited for again and again.
func (p *Peer) writeDone(err error) {
	p.mu.Lock()
	p.inFlight--
	ready := p.dequeue(err != nil)
	p.mu.Unlock()
	for _, m := range ready {
		if err == nil {
			p.peers.publish(m)
		} else {
			m.done(reply{}, &coordinator.NoAnswer{Cause: err})
		}
	}
}

// dequeue takes from the queue what is to be sent now, or everything. mu must be held.
func (p *Peer) dequeue(everything bool) (list []*message) {
	if everything {
		list, p.queue = p.queue, nil
		return list
	}
	for len(p.queue) > 0 && (p.inFlight == 0 || p.queue[0].op == p.op) {
		list, p.op = append(list, p.queue[0]), p.queue[0].op
		p.queue = p.queue[1:]
		p.inFlight++
	}
	return list
}

// publish sends a message; its answer is waited for.
func (p *Peers) publish(m *message) {
	if !p.conn.IsConnected() {
		m.finish(reply{}, &coordinator.NoAnswer{Cause: errNoBus})
		return
	}
	subject := p.subjects.Node(m.peer.name, m.op)
	if m.op.Peer() {
		subject = p.subjects.Peer(m.peer.name, m.op)
	}
	var got reply
	asked := p.clock.Now()
	call, err := p.inbox.Open(inbox.Request{Subject: subject, Timeout: m.timeout,
		Take: func(text []byte) (ok bool) { got, ok = m.parseReply(text); return ok },
		Done: func(err error) {
			if err == nil {
				m.finish(got, nil)
				return
			}
			overdue := errors.Is(err, inbox.ErrOverdue)
			if overdue {
				p.OnTimeout(m.peer.name, asked)
			}
			sent := overdue || errors.Is(err, inbox.ErrClosed)
			m.finish(reply{}, &coordinator.NoAnswer{Sent: sent, Overdue: overdue, Cause: err})
		}})
	if err != nil {
		m.finish(reply{}, &coordinator.NoAnswer{Cause: err})
	} else if err := call.Send(m.text); err != nil {
		call.End(err)
	}
}

// parseReply takes a reply. Whoever hears a message may reply to it, so a reply counts only if it is the peer's and has the
// shape that was asked for. Anybody could say that nobody listens, too.
func (m *message) parseReply(text []byte) (r reply, ok bool) {
	if len(text) == 0 {
		return r, false
	}
	if m.n == 0 {
		return reply{text: text}, authorOf(text) == m.peer.name
	}
	answers, err := events.AnswersOf(m.peer.name, m.op, text, m.n)
	return reply{answers: answers}, err == nil
}

// authorOf is the node that a reply names.
func authorOf(text []byte) string {
	if info, err := events.DecodeInfo(text); err == nil {
		return info.Node
	}
	answers, err := events.DecodeAnswers(text)
	if err != nil || len(answers) == 0 {
		return ""
	}
	return answers[len(answers)-1].Node // of a listing only the last entry names it
}

// finish is called once for each message that was queued.
func (m *message) finish(r reply, err error) {
	m.done(r, err)
	if m.ordered() {
		m.peer.writeDone(err)
	}
}
