package redis

import (
	"cmp"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"runtime"
	"sync"
	"time"

	"dht/nodes/coordinator"
	"dht/nodes/redis/command"
	"dht/nodes/tcp"
	"dht/nodes/tcp/resp"
	"dht/nodes/txn"
)

// session is one inbound connection, of a client or of another node.
//
// Invariants:
//   - Replies are sent in the order of the commands, until DHT HELLO switches to numbered requests.
//   - Its own goroutine runs everything but drain, write and the methods that take mu. The exception is the body of
//     a transaction, which the leader of a group commit runs while this goroutine is blocked in transact.
//   - Nothing is sent while held is set, because the commands may have to run again.
type session struct {
	server *Server
	conn   net.Conn
	tls    *tls.Conn // over wire; nil: all is sent in plain
	wire   *wire     // over conn
	id     int64
	in     *resp.Reader
	out    resp.Writer
	outbox outbox
	client
	authentication
	batch        *coordinator.Batch
	env          command.Env   // for data commands; its keyspace is batch, except during a transaction
	calls        []call        // begun and not yet reset
	answered     int           // of calls, those that are replied to
	message      []byte        // room to encode one in
	monitor      *monitor      // nil unless the client said MONITOR
	subscriber   *subscriber   // nil unless it has subscribed to something
	tracker      *tracker      // nil unless it is told what changes
	shared       bool          // somebody else writes, too, while turn is free
	turn         sync.Mutex    // held while commands are answered, from then on
	last         *handler      // that was begun
	batches      int           // answered so far
	quit         bool          // nothing more is served
	lost         bool          // the client takes no replies
	peer         bool          // it is a connection of another node
	handshakeErr error         // why this is a connection of another node, but of no peer
	requests     *tcp.Requests // nil unless each request has a number
	partial      bool          // a command has arrived in part, and has a deadline
	restAt       time.Time
	large        bool // it has room for a command that is not small
	huge         bool // and for a very large one

	transaction *transaction // since MULTI; nil: there is none
	watched     []txn.Watch
	renewAt     time.Time // see [session.renewWatches]
	rewind      rewind    // for a listing within a transaction
	held        bool      // replies are kept back
	tooLong     bool      // and one of them was left out
	database    int64     // that the client selected; only 0 is here
	ownView     bool      // listings are those of this node
	mute        mute      // the replies that the client does not want

	mu         sync.Mutex // guards the deadlines, and client
	draining   bool
	writeUntil time.Time // the deadline that the connection has for writes
}

const (
	maxArgs    = 1 << 20
	maxCommand = 64 << 20
	maxBulk    = 16 << 20  // the messages of peers; a value is at most events.MaxValue
	maxSkip    = 512 << 20 // of an argument that is refused, and the connection kept; as Redis has it
	flushAt    = 64 << 10  // bytes of replies that are not kept back
	maxKeepOut = 256 << 10
)

func newSession(s *Server, conn net.Conn, id int64) *session {
	now := time.Now()
	session := &session{server: s, conn: conn, id: id, client: client{since: now, active: now}, ownView: s.OwnView}
	session.in = resp.NewReader(session.source(), userLimits())
	session.batch = s.coordinator.NewBatch(session.answerEarlier, session.giveUp)
	session.env = command.Env{Keyspace: session.batch, Out: &session.out, Host: commandHost{session}, Node: s.node,
		Txns: s.txns, Timeout: s.timeout}
	session.outbox.init(session)
	session.in.Grow = session.grow
	session.in.Rest() // until something comes
	return session
}

// serve answers until the client leaves, breaks the protocol or is too slow, or
// the server closes.
func (s *session) serve() {
	defer s.end()
	if !s.answer() { // nothing yet: there are deadlines from now on
		return
	}
	err := s.listen()
	for s.rests(err) {
		err = s.listen()
	}
	if err != nil && !errors.Is(err, io.EOF) {
		s.server.Logger.Debug("connection ended", "client", s.conn.RemoteAddr(), "err", err)
	}
}

// listen answers whatever comes, until nothing more is to be answered, or an error ends it.
func (s *session) listen() error {
	var err error
	next := func() (more bool) {
		if err = s.in.Fill(); err != nil {
			return errors.Is(err, tcp.ErrNoData)
		}
		return s.answer()
	}
	if held, ok := s.conn.(tcp.Holder); ok && s.tls == nil {
		return cmp.Or(held.Hold(next), err)
	}
	for next() {
		// Others that are ready go first: by then the next request may be there,
		// and need not be waited for.
		runtime.Gosched()
	}
	return err
}

// answer answers every command that has arrived. It reports whether more are to be read.
func (s *session) answer() (more bool) {
	if s.requests != nil {
		return numberedConn{s}.serve()
	}
	if s.shared {
		s.turn.Lock()
	}
	more = s.answerAll()
	if s.shared { // maybe only since then
		s.turn.Unlock()
	}
	return more
}

func (s *session) answerAll() (more bool) {
	begun, err := s.take()
	s.finish()
	if err != nil {
		s.out.Error("ERR " + err.Error())
		_ = s.flush()
		return false
	}
	if s.flush() != nil || s.quit {
		return false
	}
	s.in.Release()
	s.renewWatches()
	s.setReadDeadline(begun > 0)
	s.batch.RetryUnresponsive()
	return true
}

// end leaves the client.
func (s *session) end() {
	if s.requests != nil {
		s.requests.Wait()
	}
	s.outbox.writer.Wait()
	s.server.monitors.remove(s.monitor) // a client that sees the end may monitor again at once
	if s.tls != nil {
		_ = s.tls.Close()
		s.outbox.writer.Wait() // for its last word
	}
	_ = s.conn.Close()
	s.unmonitor()
	s.forgetTransaction()
	s.untrack()
	if s.unsubscribe(); s.subscriber != nil {
		s.subscriber.close()
	}
	s.batch.Reset()
	_ = s.grow(0)
}

// take begins every command that has arrived, and counts them. Errors are
// violations of the protocol.
func (s *session) take() (begun int, err error) {
	for ; !s.quit && s.requests == nil; begun++ {
		args, ok, err := s.in.Next()
		if !ok || err != nil {
			return begun, err
		}
		s.begin(args)
	}
	return begun, nil
}

// setReadDeadline gives a command that has begun to arrive a deadline, so that a client
// that sends a byte now and then holds nothing for long. It is another command
// when some were complete since the last time.
func (s *session) setReadDeadline(complete bool) {
	partial := s.in.Partial()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.authenticated.Load() {
		if s.restAt = (time.Time{}); !s.draining {
			_ = s.conn.SetReadDeadline(s.authUntil)
		}
		return
	}
	if partial == s.partial && !(partial && complete) && (partial || s.restAt.Sub(s.active) > restAfter/2) {
		return
	}
	now := time.Now() // it costs more than the lock: active is as good for most batches
	s.partial, s.restAt = partial, time.Time{}
	if s.draining {
		return
	}
	until := now.Add(s.server.ClientTimeout)
	if !partial {
		until = now.Add(restAfter)
		s.restAt = until
	}
	_ = s.conn.SetReadDeadline(until)
}

// restAfter is how long a client is idle before its connection gives back what
// memory it can do without.
const restAfter = 10 * time.Second

// rests reports whether nothing came for so long that the connection rests from now
// on. It then has no read deadline, except to renew its watches.
func (s *session) rests(err error) bool {
	if !errors.Is(err, os.ErrDeadlineExceeded) || s.in.Partial() || !s.authenticated.Load() {
		return false
	}
	s.renewWatches()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.draining {
		return false
	}
	if s.restAt = (time.Time{}); len(s.watched) > 0 {
		s.restAt = time.Now().Add(restAfter)
	}
	_ = s.conn.SetReadDeadline(s.restAt)
	s.in.Rest()
	s.out.Buf, s.message = nil, nil
	s.calls = nil
	s.batch.ReleaseBuffers()
	return true
}

// drain lets the session end when nothing more has arrived by then.
func (s *session) drain(by time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.draining = true
	_ = s.conn.SetReadDeadline(by)
	_ = s.conn.SetWriteDeadline(time.Now().Add(s.server.timeout))
}

// flush writes the replies so far. A client that does not take them in time is
// left.
func (s *session) flush() error {
	if s.lost {
		return errLost
	}
	if s.held { // what they answer may have to be done again
		return nil
	}
	if s.mute != muteNone {
		s.out.Buf = s.out.Buf[:0]
	}
	if len(s.out.Buf) == 0 {
		return nil
	}
	s.expose()
	err := s.write(s.out.Buf)
	if s.out.Buf = s.out.Buf[:0]; cap(s.out.Buf) > maxKeepOut {
		s.out.Buf = nil
	}
	if err != nil {
		s.quit, s.lost = true, true
	}
	return err
}

// errLost is why nothing is written any more.
var errLost = errors.New("the client takes no replies")

// write writes b, which the client must take in time. Safe for concurrent use.
func (s *session) write(b []byte) error {
	if s.tls == nil {
		return s.outbox.write(b)
	}
	_, err := s.tls.Write(b)
	return err
}

// setWriteDeadline gives the client so long, or half of it at least, to take what is written
// now, unless the server closes and has set a time.
func (s *session) setWriteDeadline(now time.Time, long time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active = now
	if left := s.writeUntil.Sub(now); !s.draining && (left < long/2 || left > long) {
		s.writeUntil = now.Add(long)
		_ = s.conn.SetWriteDeadline(s.writeUntil)
	}
}

// ending reports whether the server closes.
func (s *session) ending() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.draining
}
