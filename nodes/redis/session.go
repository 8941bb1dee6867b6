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
	replied      int           // of calls, those that are replied to
	scratch      []byte        // room to encode one in
	monitor      *monitor      // nil unless the client said MONITOR
	subscriber   *subscriber   // nil unless it has subscribed to something
	tracker      *tracker      // nil unless it is told what changes
	hasFeed      bool          // somebody else writes, too, while turn is free
	writeMu      sync.Mutex    // held while commands are answered, from then on
	lastCmd      *handler      // that was begun
	batches      int           // answered so far
	quit         bool          // nothing more is served
	disconnected bool          // the client takes no replies
	peer         bool          // it is a connection of another node
	handshakeErr error         // why this is a connection of another node, but of no peer
	requests     *tcp.Requests // nil unless each request has a number
	partial      bool          // a command has arrived in part, and has a deadline
	idleAt       time.Time
	holdsInput   bool // it has room for a command that is not small
	holdsHuge    bool // and for a very large one

	transaction     *transaction // since MULTI; nil: there is none
	watched         []txn.Watch
	renewAt         time.Time // see [session.renewWatches]
	rewind          rewind    // for a listing within a transaction
	capturing       bool      // replies are kept back
	captureOverflow bool      // and one of them was left out
	database        int64     // that the client selected; only 0 is here
	ownView         bool      // listings are those of this node
	mute            mute      // the replies that the client does not want

	mu            sync.Mutex // guards the deadlines, and client
	draining      bool
	writeDeadline time.Time // the deadline that the connection has for writes
}

const (
	maxArgs           = 1 << 20
	maxCommand        = 64 << 20
	maxBulk           = 16 << 20  // the messages of peers; a value is at most events.MaxValue
	maxSkip           = 512 << 20 // of an argument that is refused, and the connection kept; as Redis has it
	flushThreshold    = 64 << 10  // bytes of replies that are not kept back
	maxRetainedBuffer = 256 << 10
)

func newSession(s *Server, conn net.Conn, id int64) *session {
	now := time.Now()
	session := &session{server: s, conn: conn, id: id, client: client{since: now, active: now}, ownView: s.OwnView}
	session.in = resp.NewReader(session.newInput(), userLimits())
	session.batch = s.coordinator.NewBatch(session.replyToEarlier, session.abort)
	session.env = command.Env{Keyspace: session.batch, Out: &session.out, Host: commandHost{session}, Node: s.node,
		Txns: s.txns, Timeout: s.timeout}
	session.outbox.init(session)
	session.in.Grow = session.reserveInput
	session.in.Rest() // until something comes
	return session
}

// serve answers until the client leaves, breaks the protocol or is too slow, or
// the server closes.
func (s *session) serve() {
	defer s.close()
	if !s.process() { // nothing yet: there are deadlines from now on
		return
	}
	err := s.readLoop()
	for s.enterIdle(err) {
		err = s.readLoop()
	}
	if err != nil && !errors.Is(err, io.EOF) {
		s.server.Logger.Debug("connection ended", "client", s.conn.RemoteAddr(), "err", err)
	}
}

// readLoop answers whatever comes, until nothing more is to be answered, or an error ends it.
func (s *session) readLoop() error {
	var err error
	next := func() (more bool) {
		if err = s.in.Fill(); err != nil {
			return errors.Is(err, tcp.ErrNoData)
		}
		return s.process()
	}
	if holder, ok := s.conn.(tcp.Holder); ok && s.tls == nil {
		return cmp.Or(holder.Hold(next), err)
	}
	for next() {
		// Others that are ready go first: by then the next request may be there,
		// and need not be waited for.
		runtime.Gosched()
	}
	return err
}

// process answers every command that has arrived. It reports whether more are to be read.
func (s *session) process() (more bool) {
	if s.requests != nil {
		return numberedConn{s}.serve()
	}
	if s.hasFeed {
		s.writeMu.Lock()
	}
	more = s.processCommands()
	if s.hasFeed { // maybe only since then
		s.writeMu.Unlock()
	}
	return more
}

func (s *session) processCommands() (more bool) {
	begun, err := s.beginBuffered()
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

// close leaves the client.
func (s *session) close() {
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
	s.discardTransaction()
	s.untrack()
	if s.unsubscribe(); s.subscriber != nil {
		s.subscriber.close()
	}
	s.batch.Reset()
	_ = s.reserveInput(0)
}

// beginBuffered begins every command that has arrived, and counts them. Errors are
// violations of the protocol.
func (s *session) beginBuffered() (begun int, err error) {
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
		if s.idleAt = (time.Time{}); !s.draining {
			_ = s.conn.SetReadDeadline(s.authDeadline)
		}
		return
	}
	if partial == s.partial && !(partial && complete) && (partial || s.idleAt.Sub(s.active) > idleAfter/2) {
		return
	}
	now := time.Now() // it costs more than the lock: active is as good for most batches
	s.partial, s.idleAt = partial, time.Time{}
	if s.draining {
		return
	}
	until := now.Add(s.server.ClientTimeout)
	if !partial {
		until = now.Add(idleAfter)
		s.idleAt = until
	}
	_ = s.conn.SetReadDeadline(until)
}

// idleAfter is how long a client is idle before its connection gives back what
// memory it can do without.
const idleAfter = 10 * time.Second

// enterIdle reports whether nothing came for so long that the connection rests from now
// on. It then has no read deadline, except to renew its watches.
func (s *session) enterIdle(err error) bool {
	if !errors.Is(err, os.ErrDeadlineExceeded) || s.in.Partial() || !s.authenticated.Load() {
		return false
	}
	s.renewWatches()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.draining {
		return false
	}
	if s.idleAt = (time.Time{}); len(s.watched) > 0 {
		s.idleAt = time.Now().Add(idleAfter)
	}
	_ = s.conn.SetReadDeadline(s.idleAt)
	s.in.Rest()
	s.out.Buf, s.scratch = nil, nil
	s.calls = nil
	s.batch.ReleaseBuffers()
	return true
}

// drain lets the session end when nothing more has arrived by then.
func (s *session) drain(deadline time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.draining = true
	_ = s.conn.SetReadDeadline(deadline)
	_ = s.conn.SetWriteDeadline(time.Now().Add(s.server.timeout))
}

// flush writes the replies so far. A client that does not take them in time is
// left.
func (s *session) flush() error {
	if s.disconnected {
		return errDisconnected
	}
	if s.capturing { // what they answer may have to be done again
		return nil
	}
	if s.mute != muteNone {
		s.out.Buf = s.out.Buf[:0]
	}
	if len(s.out.Buf) == 0 {
		return nil
	}
	s.updateSnapshot()
	err := s.write(s.out.Buf)
	if s.out.Buf = s.out.Buf[:0]; cap(s.out.Buf) > maxRetainedBuffer {
		s.out.Buf = nil
	}
	if err != nil {
		s.quit, s.disconnected = true, true
	}
	return err
}

// errDisconnected is why nothing is written any more.
var errDisconnected = errors.New("the client takes no replies")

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
func (s *session) setWriteDeadline(now time.Time, timeout time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active = now
	if left := s.writeDeadline.Sub(now); !s.draining && (left < timeout/2 || left > timeout) {
		s.writeDeadline = now.Add(timeout)
		_ = s.conn.SetWriteDeadline(s.writeDeadline)
	}
}

// isDraining reports whether the server closes.
func (s *session) isDraining() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.draining
}
