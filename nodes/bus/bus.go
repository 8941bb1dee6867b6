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
	conn      *nats.Conn
	node      *nodes.Node
	subs      []*nats.Subscription
	stop      context.CancelFunc
	wait      sync.WaitGroup // for what sends, and for the handshake
	writes    sync.WaitGroup // for replies that wait for the disk
	out       chan func()
	gone      chan struct{} // closed when nothing more is sent
	failed    chan error
	closed    sync.Once
	publisher *Publisher
	texts     sync.Pool   // of *[]byte, for messages as long as they are sent
	ready     atomic.Bool // Serve has begun

	run    events.Version  // of this process
	unsure chan string     // nodes that are to be asked who they are
	needs  map[string]bool // subjects without which the node does not hear what is asked
	denied atomic.Pointer[denial]

	badReplies atomic.Int64 // requests refused for their reply subject since the last warning
	logging    rate.Sometimes
}

// outbox is how many replies may wait to be sent without holding up the store's
// goroutine: as many as a node lets writes wait for the disk.
const outbox = 16_384

// New makes a server that answers for node on conn, and sends what publisher takes.
// The caller closes conn, after the server.
func New(conn *nats.Conn, node *nodes.Node, publisher *Publisher, o Options) *Server {
	if o.InDoubt == nil {
		o.InDoubt = func() bool { return false }
	}
	return &Server{Options: o, conn: conn, node: node, run: node.Info().ID, publisher: publisher,
		needs: map[string]bool{}, out: make(chan func(), outbox), gone: make(chan struct{}),
		failed: make(chan error, 1), unsure: make(chan string, maxPending),
		logging: rate.Sometimes{Interval: time.Minute}}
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
	if err := errors.Join(h.probe(ctx), s.refusal()); err != nil {
		h.close()
		return err
	}
	time.Sleep(s.node.StartExpiryClock()) // a second at most
	s.wait.Go(s.send)
	if err := s.begin(ctx, h); err != nil {
		h.close()
		s.Close()
		return err
	}
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx))
	s.wait.Go(func() { h.run(ctx) })
	s.ready.Store(true)
	s.publisher.Notify(events.Event{Type: events.EventUp})
	return nil
}

// begin subscribes, and comes back when the node has heard itself.
func (s *Server) begin(ctx context.Context, h *handshake) error {
	s.needs[h.inbox+"*"] = true
	if err := errors.Join(s.startPublishing(), s.subscribe()); err != nil {
		return err
	}
	s.beat(false)
	if err := s.reachable(ctx, h); err != nil {
		return err
	}
	before := s.conn.ErrorHandler()
	s.conn.SetErrorHandler(func(conn *nats.Conn, sub *nats.Subscription, err error) {
		s.onError(conn, err)
		if before != nil {
			before(conn, sub, err)
		}
	})
	return s.discoverable() // for NATS tools: who may not do without it
}

// subscribe listens without a queue group: every node hears every request.
func (s *Server) subscribe() error {
	for _, op := range events.Ops() {
		subjects := []string{s.Subjects.Broadcast(op), s.Subjects.Node(s.node.Name, op)}
		if s.Users != nil {
			sharing := s.Subjects.Of("*")
			subjects = append(subjects, sharing.Broadcast(op), sharing.Node(s.node.Name, op))
		}
		if err := s.take(op, subjects...); err != nil {
			return err
		}
	}
	for _, op := range events.PeerOps() {
		if err := s.take(op, s.Subjects.Peer(s.node.Name, op)); err != nil {
			return err
		}
	}
	if err := s.hear(s.Subjects.Node(s.node.Name, events.OpApply), s.apply); err != nil {
		return err
	}
	s.needs[s.heardBeats()] = true
	if err := s.hear(s.heardBeats(), s.hearBeat); err != nil {
		return err
	}
	if err := s.conn.Flush(); err != nil {
		return fmt.Errorf("subscribe node %s: %w", s.node.Name, err)
	}
	return s.refusal()
}

// take answers what is asked for op on some subjects.
func (s *Server) take(op events.Op, subjects ...string) error {
	for _, subject := range subjects {
		s.needs[subject] = true
		if err := s.hear(subject, func(m *nats.Msg) { s.handle(op, m) }); err != nil {
			return err
		}
	}
	return nil
}

func (s *Server) hear(subject string, handle nats.MsgHandler) error {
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
		err = cmp.Or(answerable(reqs), err)
	}
	if err != nil {
		s.respond(m, []events.Answer{s.node.Refuse(err)})
		return
	}
	switch op {
	case events.OpWatch:
		s.publisher.beginWatch(reqs[0].Limit)
		fallthrough
	case events.OpInfo:
		s.noteAsker(m.Data)
		s.respondInfo(m, user)
		return
	}
	if s.InDoubt() {
		return
	}
	name := s.identify(reqs, m.Reply)
	for i, room := 0, int32(min(s.conn.MaxPayload(), math.MaxInt32)); i < len(reqs); i++ {
		reqs[i].Room = room
	}
	if op == events.OpGet {
		s.limit(reqs)
	}
	if s.OnRequest != nil {
		s.OnRequest(op, reqs)
	}
	if reqs[0].Values > 0 {
		s.publisher.follow(m, &reqs[0])
	}
	if reqs[0].Outcome && s.Coordinator != nil {
		s.finish(op, reqs, m)
		return
	}
	if op.Writes() && s.leaves(reqs) {
		return
	}
	coordinated := slices.ContainsFunc(reqs, func(r events.Request) bool { return r.To != "" })
	if !op.Writes() && !op.Peer() && !coordinated {
		s.node.Do(op, reqs, func(answers []events.Answer) { s.respond(m, answers) })
		return
	}
	var part func([]events.Answer)
	if len(reqs) > 1 && reqs[0].Quiet { // its sender takes an answer to each when it comes
		part = func(answers []events.Answer) { s.post(func() { s.respond(m, answers) }) }
	}
	s.writes.Add(1)
	s.Proposer.DoInParts(op, reqs, name, part, func(answers []events.Answer) {
		if quiet(reqs, answers) {
			s.writes.Done()
			return
		}
		s.post(func() {
			defer s.writes.Done()
			s.respond(m, answers)
		})
	})
}

// finish has requests brought to their ends. Each answer is sent soon after it is there.
func (s *Server) finish(op events.Op, reqs []events.Request, m *nats.Msg) {
	s.writes.Add(1)
	s.Coordinator.DoAll(op, reqs, func(answers []events.Answer) {
		s.post(func() { s.respond(m, answers) })
	}, func(answers []events.Answer) {
		s.post(func() {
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

// entryHead is what an answer takes beside its value, about.
const entryHead = 256

// limit lets no more be read than the bus can carry.
func (s *Server) limit(reqs []events.Request) {
	room := max(int(s.conn.MaxPayload())-len(reqs)*entryHead, entryHead)
	if reqs[0].Limit <= 0 || reqs[0].Limit > room {
		reqs[0].Limit = room
	}
}

// answerable refuses a message that would change values and give the old ones in
// an answer which the bus may be too small for: they would be lost.
func answerable(reqs []events.Request) error {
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

// post leaves f to the outbox; after Close it is forgotten.
func (s *Server) post(f func()) {
	select {
	case s.out <- f:
	case <-s.gone:
	}
}

// send works off the outbox.
func (s *Server) send() {
	for {
		select {
		case f := <-s.out:
			f()
		case <-s.gone:
			for len(s.out) > 0 {
				(<-s.out)()
			}
			return
		}
	}
}

// Failed delivers the reason why this node cannot stay on the bus: another
// process has its name, or another map is in force.
func (s *Server) Failed() <-chan error { return s.failed }

// goingFor is how long a node still answers when it has said that it is going: who has not
// heard that yet names it, and could not say what became of a write that it never got.
const goingFor = 50 * time.Millisecond

// Close says that the node is going, answers what is in flight and returns. It is
// idempotent; the store must still be open.
func (s *Server) Close() error {
	s.closed.Do(func() {
		if s.ready.Load() {
			s.stop()
			s.publisher.Notify(events.Event{Type: events.EventDrain})
			<-time.After(goingFor)
		}
		s.drain()
		s.writes.Wait()
		if s.ready.Load() {
			s.publisher.Notify(events.Event{Type: events.EventDown})
		}
		s.publisher.watch.stop()
		close(s.gone)
		s.wait.Wait()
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
