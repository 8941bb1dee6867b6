// Package bus brings requests from NATS to a node, and its answers back.
//
// It subscribes, decodes, calls the node and encodes; it decides nothing about
// keys. It imports events, nodes with its members and coordinator, and nats.go; it
// knows neither the TCP path nor who runs the NATS server.
package bus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"golang.org/x/time/rate"

	"dht/events"
	"dht/nodes"
	"dht/nodes/access"
	"dht/nodes/coordinator"
)

// Options make a server.
type Options struct {
	Subjects events.Subjects
	Logger   *slog.Logger
	// OnRequest gets each request that can be read, before it is answered; it
	// must neither block nor keep anything. May be nil.
	OnRequest func(op events.Op, reqs []events.Request)
	Proposer  *coordinator.Proposer // run the writes that this node coordinates
	// Coordinator brings to their ends the requests that want that. nil: this node does not do it.
	Coordinator *coordinator.Coordinator
	// Interest reports whether anybody listens to a subject. Without it every event
	// is sent: what a bus says to that anybody could say.
	Interest func(subject string) bool
	// Absent reports whether another node surely is not on the bus: nobody listens where it
	// would be joined. nil: the bus is not this node's own, and nobody can say that.
	Absent func(node string) bool
	// InDoubt reports whether another process may be this node by now. Both hear what is asked on the bus: that
	// nothing was done is not for this one to say then. nil: there is none.
	InDoubt func() bool
	// Users may be nil: there are none. A user who may use some keys only asks on subjects of its own, and it is for the
	// node to look which keys: no NATS server does.
	Users *access.Users
}

// Server answers for one node on the bus.
type Server struct {
	Options
	conn       *nats.Conn
	node       *nodes.Node
	subs       []*nats.Subscription
	stop       context.CancelFunc
	background sync.WaitGroup // for what sends, and for the handshake
	writes     sync.WaitGroup // for replies that wait for the disk
	outbox     chan func()
	done       chan struct{} // closed when nothing more is sent
	failed     chan error
	closeOnce  sync.Once
	publisher  *Publisher
	buffers    sync.Pool   // of *[]byte, for messages as long as they are sent
	ready      atomic.Bool // Serve has begun

	runID    events.Version  // of this process
	toProbe  chan string     // nodes that are to be asked who they are
	required map[string]bool // subjects without which the node does not hear what is asked
	denied   atomic.Pointer[denial]

	badReplies atomic.Int64 // requests refused for their reply subject since the last warning
	logLimiter rate.Sometimes
}

// outboxSize is how many replies may wait to be sent without holding up the store's
// goroutine: as many as a node lets writes wait for the disk.
const outboxSize = 16_384

// New makes a server that answers for node on conn, and sends what publisher takes.
// The caller closes conn, after the server.
func New(conn *nats.Conn, node *nodes.Node, publisher *Publisher, o Options) *Server {
	if o.InDoubt == nil {
		o.InDoubt = func() bool { return false }
	}
	return &Server{Options: o, conn: conn, node: node, runID: node.Info().ID, publisher: publisher,
		required: map[string]bool{}, outbox: make(chan func(), outboxSize), done: make(chan struct{}),
		failed: make(chan error, 1), toProbe: make(chan string, maxPending),
		logLimiter: rate.Sometimes{Interval: time.Minute}}
}

// Serve looks for others of the same name or another map, then subscribes and
// returns when the node hears what is asked of it and has answered: it does so
// until Close. Errors are those of [members.Table.Conflict], of NATS, or
// [events.ErrRefused] with what the NATS server does not permit.
func (s *Server) Serve(ctx context.Context) error {
	h, err := s.newHandshake()
	if err != nil {
		return err
	}
	if err := errors.Join(h.probe(ctx), s.lastPermissionError()); err != nil {
		h.close()
		return err
	}
	time.Sleep(s.node.StartExpiryClock()) // a second at most
	s.background.Go(s.runOutbox)
	if err := s.start(ctx, h); err != nil {
		h.close()
		s.Close()
		return err
	}
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx))
	s.background.Go(func() { h.run(ctx) })
	s.ready.Store(true)
	s.publisher.Notify(events.Event{Type: events.EventUp})
	return nil
}

// start subscribes, and comes back when the node has heard itself.
func (s *Server) start(ctx context.Context, h *handshake) error {
	s.required[h.inbox+"*"] = true
	if err := errors.Join(s.startPublishing(), s.subscribe()); err != nil {
		return err
	}
	s.publishHeartbeat(false)
	if err := s.awaitOwnAnswer(ctx, h); err != nil {
		return err
	}
	before := s.conn.ErrorHandler()
	s.conn.SetErrorHandler(func(conn *nats.Conn, sub *nats.Subscription, err error) {
		s.onError(conn, err)
		if before != nil {
			before(conn, sub, err)
		}
	})
	return s.serveDiscovery() // for NATS tools: who may not do without it
}

// subscribe listens without a queue group: every node hears every request.
func (s *Server) subscribe() error {
	for _, op := range events.Ops() {
		subjects := []string{s.Subjects.Broadcast(op), s.Subjects.Node(s.node.Name, op)}
		if s.Users != nil {
			sharing := s.Subjects.Of("*")
			subjects = append(subjects, sharing.Broadcast(op), sharing.Node(s.node.Name, op))
		}
		if err := s.serveOp(op, subjects...); err != nil {
			return err
		}
	}
	for _, op := range events.PeerOps() {
		if err := s.serveOp(op, s.Subjects.Peer(s.node.Name, op)); err != nil {
			return err
		}
	}
	if err := s.listen(s.Subjects.Node(s.node.Name, events.OpApply), s.handleApply); err != nil {
		return err
	}
	s.required[s.heartbeatSubject()] = true
	if err := s.listen(s.heartbeatSubject(), s.handleHeartbeat); err != nil {
		return err
	}
	if err := s.conn.Flush(); err != nil {
		return fmt.Errorf("subscribe node %s: %w", s.node.Name, err)
	}
	return s.lastPermissionError()
}

// serveOp answers what is asked for op on some subjects.
func (s *Server) serveOp(op events.Op, subjects ...string) error {
	for _, subject := range subjects {
		s.required[subject] = true
		if err := s.listen(subject, func(m *nats.Msg) { s.handle(op, m) }); err != nil {
			return err
		}
	}
	return nil
}

func (s *Server) listen(subject string, handle nats.MsgHandler) error {
	sub, err := s.conn.Subscribe(subject, func(m *nats.Msg) {
		if s.mayAnswer(m.Reply) {
			handle(m)
		}
	})
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", subject, err)
	}
	s.subs = append(s.subs, sub)
	return nil
}

func (s *Server) handle(op events.Op, m *nats.Msg) {
	reqs, err := events.DecodeRequestsOf(op, m.Data)
	var user *access.User
	if err == nil {
		user, err = s.authorize(op, reqs, m.Subject)
		err = cmp.Or(checkOldValues(reqs), err)
	}
	if err != nil {
		s.respond(m, []events.Answer{s.node.Refuse(err)})
		return
	}
	switch op {
	case events.OpWatch:
		s.publisher.startWatch(reqs[0].Limit)
		fallthrough
	case events.OpInfo:
		s.recordSender(m.Data)
		s.respondInfo(m, user)
		return
	}
	if s.InDoubt() {
		return
	}
	name := s.assignIDs(reqs, m.Reply)
	for i, room := 0, int32(min(s.conn.MaxPayload(), math.MaxInt32)); i < len(reqs); i++ {
		reqs[i].Room = room
	}
	if op == events.OpGet {
		s.limitReads(reqs)
	}
	if s.OnRequest != nil {
		s.OnRequest(op, reqs)
	}
	if reqs[0].Values > 0 {
		s.publisher.addFollower(m, &reqs[0])
	}
	if reqs[0].Outcome && s.Coordinator != nil {
		s.coordinate(op, reqs, m)
		return
	}
	if op.Writes() && s.canIgnore(reqs) {
		return
	}
	coordinated := slices.ContainsFunc(reqs, func(r events.Request) bool { return r.To != "" })
	if !op.Writes() && !op.Peer() && !coordinated {
		s.node.Do(op, reqs, func(answers []events.Answer) { s.respond(m, answers) })
		return
	}
	var part func([]events.Answer)
	if len(reqs) > 1 && reqs[0].Quiet { // its sender takes an answer to each when it comes
		part = func(answers []events.Answer) { s.enqueue(func() { s.respond(m, answers) }) }
	}
	s.writes.Add(1)
	s.Proposer.DoInParts(op, reqs, name, part, func(answers []events.Answer) {
		if needsNoReply(reqs, answers) {
			s.writes.Done()
			return
		}
		s.enqueue(func() {
			defer s.writes.Done()
			s.respond(m, answers)
		})
	})
}

// coordinate has requests brought to their ends. Each answer is sent soon after it is there.
func (s *Server) coordinate(op events.Op, reqs []events.Request, m *nats.Msg) {
	s.writes.Add(1)
	s.Coordinator.DoAll(op, reqs, func(answers []events.Answer) {
		s.enqueue(func() { s.respond(m, answers) })
	}, func(answers []events.Answer) {
		s.enqueue(func() {
			defer s.writes.Done()
			s.respond(m, answers)
		})
	})
}

// authorize returns the user that subject belongs to, if any, and an error unless it may do op with the keys of reqs.
func (s *Server) authorize(op events.Op, reqs []events.Request, subject string) (*access.User, error) {
	name := s.Subjects.UserOf(subject)
	if name == "" {
		return nil, nil
	}
	user, err := s.Users.Find(name)
	if err != nil {
		return nil, err
	}
	return user, user.Check(op, reqs)
}

// answerOverhead is what an answer takes beside its value, about.
const answerOverhead = 256

// limitReads lets no more be read than the bus can carry.
func (s *Server) limitReads(reqs []events.Request) {
	room := max(int(s.conn.MaxPayload())-len(reqs)*answerOverhead, answerOverhead)
	if reqs[0].Limit <= 0 || reqs[0].Limit > room {
		reqs[0].Limit = room
	}
}

// checkOldValues refuses a message that would change values and give the old ones in
// an answer which the bus may be too small for: they would be lost.
func checkOldValues(reqs []events.Request) error {
	if values := events.OldValues(reqs); values > 1 {
		return fmt.Errorf("%w: a message of %d updates that give old values: one at a time", events.ErrTooLarge, values)
	}
	return nil
}

func (s *Server) logError(what string, err error) {
	if err != nil && !errors.Is(err, nats.ErrMsgNoReply) {
		s.Logger.Warn("cannot "+what, "err", err)
	}
}

// enqueue leaves f to the outbox; after Close it is forgotten.
func (s *Server) enqueue(f func()) {
	select {
	case s.outbox <- f:
	case <-s.done:
	}
}

// runOutbox works off the outbox.
func (s *Server) runOutbox() {
	for {
		select {
		case f := <-s.outbox:
			f()
		case <-s.done:
			for len(s.outbox) > 0 {
				(<-s.outbox)()
			}
			return
		}
	}
}

// Failed delivers the reason why this node cannot stay on the bus: another
// process has its name, or another map is in force.
func (s *Server) Failed() <-chan error { return s.failed }

// shutdownGrace is how long a node still answers when it has said that it is going: who has not
// heard that yet names it, and could not say what became of a write that it never got.
const shutdownGrace = 50 * time.Millisecond

// Close says that the node is going, answers what is in flight and returns. It is
// idempotent; the store must still be open.
func (s *Server) Close() error {
	s.closeOnce.Do(func() {
		if s.ready.Load() {
			s.stop()
			s.publisher.Notify(events.Event{Type: events.EventDrain})
			<-time.After(shutdownGrace)
		}
		s.drain()
		s.writes.Wait()
		if s.ready.Load() {
			s.publisher.Notify(events.Event{Type: events.EventDown})
		}
		s.publisher.watch.stop()
		close(s.done)
		s.background.Wait()
		for _, conn := range []*nats.Conn{s.conn, s.publisher.conn} {
			if conn != nil && conn.IsConnected() {
				s.logError("flush", conn.FlushTimeout(time.Second))
			}
		}
		s.publisher.close()
	})
	return nil
}

// drain waits until every request that was delivered has been handled.
// nats.conn.Drain alone would lose their replies. Without a server there is
// nobody to reply to, and draining would wait for one.
func (s *Server) drain() {
	var handled sync.WaitGroup
	for _, sub := range s.subs {
		if !s.conn.IsConnected() {
			s.logError("unsubscribe", sub.Unsubscribe())
			continue
		}
		handled.Add(1)
		sub.SetClosedHandler(func(string) { handled.Done() })
		if err := sub.Drain(); err != nil { // the connection is closed by now
			handled.Done()
		}
	}
	handled.Wait()
}
