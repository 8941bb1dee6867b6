package tcp

import (
	"bytes"
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"sync"

	"dht/events"
	"dht/nodes/coordinator"
	"dht/nodes/tcp/mux"
)

// requests serves a connection on which each request has a number, see package mux. Replies are
// written when they are ready. The session's goroutine reads requests, and writes what is answered
// at once; what is answered later is written by a goroutine that lives as long as there is something.
type requests struct {
	session *session

	mu      sync.Mutex // guards what follows
	changed sync.Cond  // something was answered, or written
	open    int        // requests without a reply
	usual   int        // bytes of a reply
	out     []byte     // replies that are not written yet
	spare   []byte     // for out, when that is being written
	message []byte     // room to encode one answer in
	writing bool       // somebody writes, or will as soon as he has read what has come
	lost    bool       // nobody takes replies any more
	writer  sync.WaitGroup
}

const (
	maxRequests = 4096    // of one connection without a reply
	maxReplies  = 4 << 20 // bytes of replies that are expected, or wait to be written: then nothing more is read
	maxAnswer   = 1 << 20 // bytes of values in the answer to a message of several gets
	firstGuess  = 16 << 10
)

func newRequests(s *session) *requests {
	r := &requests{session: s, usual: firstGuess}
	r.changed.L = &r.mu
	return r
}

// answer begins every request that has arrived. It reports whether more are to be read.
func (r *requests) answer() (more bool) {
	s := r.session
	r.mu.Lock()
	mine := !r.writing
	r.writing = true
	r.mu.Unlock()
	var begun bool
	var failed error
	for full := true; full && r.hasRoom(mine); {
		s.server.coordinator.Coalesce(func() {
			for full = false; !full && failed == nil; begun = true {
				args, ok, err := s.in.Next()
				if failed = err; !ok {
					return
				}
				full, failed = r.begin(args)
			}
		})
	}
	if mine {
		r.write(true)
	}
	if failed != nil {
		s.server.Logger.Debug("connection ended", "client", s.conn.RemoteAddr(), "err", failed)
		return false
	}
	s.in.Release()
	s.setReadDeadline(begun)
	return !s.quit && !r.isLost()
}

// hasRoom waits until there is room for another request; it reports false when nobody takes replies any more. mine
// says that nobody else writes what was answered.
func (r *requests) hasRoom(mine bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for !r.lost && (r.isFull() || mine && len(r.out) >= flushAt) {
		if mine && len(r.out) > 0 {
			r.mu.Unlock()
			r.write(false)
			r.mu.Lock()
			continue
		}
		if r.open == 0 && len(r.out) == 0 {
			return true
		}
		r.changed.Wait()
	}
	return !r.lost
}

// isFull reports whether replies have to be written before another request is read. mu must be held.
func (r *requests) isFull() bool {
	return r.open >= maxRequests || len(r.out)+r.open*r.usual >= maxReplies
}

func (r *requests) isLost() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lost
}

// end waits until everything that was begun is answered.
func (r *requests) end() {
	r.mu.Lock()
	for r.open > 0 {
		r.changed.Wait()
	}
	r.mu.Unlock()
	r.writer.Wait()
}

// begin begins one request, and reports whether replies go before the next one. An error ends the connection.
func (r *requests) begin(args [][]byte) (full bool, err error) {
	number, q, err := mux.ParseRequest(args)
	if err != nil {
		return false, err
	}
	r.mu.Lock()
	r.open++
	full = r.isFull() || len(r.out) >= flushAt
	r.mu.Unlock()
	if err := r.do(number, &q); err != nil {
		r.answered(number, r.session.server.node.Refuse(err))
	}
	return full, nil
}

// do has a request carried out. An error says that nothing was done.
func (r *requests) do(number uint64, q *mux.Request) error {
	s, node := r.session, r.session.server.node
	s.revalidate()
	switch {
	case q.Op == mux.OpPing:
		r.reply(number, nil)
		return nil
	case !s.authenticated.Load():
		return fmt.Errorf("%w: the user was removed, or changed", events.ErrRefused)
	case q.Op == opBeat && s.peer:
		s.server.hearBeat(q.Message)
		r.reply(number, node.Heartbeat().Message())
		return nil
	case q.Op == opScript && s.peer:
		r.reply(number, s.server.scripts.answer(q.Message))
		return nil
	case !slices.Contains(events.Ops(), q.Op) && q.Op != events.OpApply && !(s.peer && q.Op.Peer()):
		return fmt.Errorf("%w: no operation %q", events.ErrBadRequest, q.Op)
	}
	q.Message = bytes.Clone(q.Message) // it is used until that is done
	if s.server.monitors.watching.Load() != nil {
		s.showMessage(&call{args: [][]byte{[]byte("DHT"), []byte(q.Op), q.Message}}, q.Op, q.Message)
	}
	p := r.newPending(number)
	reqs, err := events.DecodeRequestsInto(p.reqs, q.Op, q.Message)
	if p.reqs = reqs; err == nil {
		err = s.user.Check(q.Op, reqs)
	}
	if err != nil {
		return err
	}
	return r.carry(p, q)
}

// carry has a request that may be asked carried out by this node, or the one that it is for.
func (r *requests) carry(p *pending, q *mux.Request) error {
	s, server, number, reqs := r.session, r.session.server, p.number, p.reqs
	op, node, message := q.Op, q.Node, q.Message // q stays on the stack
	switch {
	case q.Node != "" && q.Node != server.node.Name:
		if !slices.Contains(server.others(), q.Node) {
			return fmt.Errorf("%w: the map has no node %q", events.ErrBadRequest, q.Node)
		}
		user := s.user
		message, err := user.CheckMessage(op, message) // a listing is narrowed to the user's keys
		if err != nil {
			return err
		}
		server.peer(q.Node).Forward(op, message, s.patience(message), func(text []byte, err error) {
			if err != nil {
				r.answered(number, server.node.Refuse(coordinator.NoAnswerError(node, op, err)))
				return
			}
			r.reply(number, user.Redact(op, text))
		})
	case q.Op == events.OpInfo:
		text, err := server.info()
		if err != nil {
			return err
		}
		r.reply(number, s.user.Redact(op, text))
	case q.Op == events.OpApply: // which takes as long as others take to agree
		r.writer.Go(func() { r.answered(number, server.coordinator.Proposer.Apply(message)) })
	case reqs[0].Outcome && !s.peer:
		engine := server.coordinator
		if len(reqs) == 1 {
			engine.DoOne(q.Op, reqs[0], p.replyOne)
			break
		}
		engine.DoAll(q.Op, reqs, nil, p.reply)
	default:
		if q.Op == events.OpGet && len(reqs) > 1 { // what has no room is asked for again, alone
			reqs[0].Limit = min(cmp.Or(reqs[0].Limit, maxAnswer), maxAnswer)
		}
		p.answers = slices.Grow(p.answers, len(reqs))
		server.coordinator.Proposer.DoUnbounded(q.Op, reqs, p.answers, p.reply)
	}
	return nil
}

// pending is a numbered request until it is answered. Its memory is used again.
type pending struct {
	requests *requests
	number   uint64
	reqs     []events.Request
	answers  []events.Answer // empty, for this node's own
	reply    func([]events.Answer)
	replyOne func(events.Answer)
}

func (r *requests) newPending(number uint64) *pending {
	p, _ := r.session.server.pending.Get().(*pending)
	if p == nil {
		p = &pending{}
		p.reply, p.replyOne = p.end, func(a events.Answer) { p.end([]events.Answer{a}) }
	}
	p.requests, p.number = r, number
	return p
}

func (p *pending) end(answers []events.Answer) {
	r := p.requests
	r.answered(p.number, answers...)
	clear(p.reqs)
	clear(p.answers[:min(len(p.reqs), cap(p.answers))])
	p.requests = nil
	r.session.server.pending.Put(p)
}

func (r *requests) answered(number uint64, answers ...events.Answer) {
	r.mu.Lock()
	r.message = events.AppendAnswers(r.message[:0], answers...)
	r.replyLocked(number, r.message)
}

func (r *requests) reply(number uint64, message []byte) {
	r.mu.Lock()
	r.replyLocked(number, message)
}

// replyLocked queues a reply, and has it written. It releases mu.
func (r *requests) replyLocked(number uint64, message []byte) {
	r.out = mux.AppendReply(r.out, number, message)
	r.open--
	r.usual += (len(message) - r.usual) / 8
	if !r.writing {
		r.writing = true
		r.writer.Go(func() { // while mu is held: the session does not end before it is counted
			runtime.Gosched() // what is answered together is written together
			r.write(true)
		})
	}
	r.changed.Broadcast()
	r.mu.Unlock()
}

// write writes replies as long as there are any; last lets others write what comes afterwards.
func (r *requests) write(last bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.out) > 0 {
		out := r.out
		r.out = r.spare[:0]
		r.mu.Unlock()
		err := r.session.write(out)
		r.mu.Lock()
		if r.spare = out; cap(out) > maxKeepOut {
			r.spare = nil
		}
		if err != nil {
			r.lost = true
			_ = r.session.conn.Close()
		}
		r.changed.Broadcast()
	}
	r.writing = !last
}
