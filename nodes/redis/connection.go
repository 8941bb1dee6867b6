package redis

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"dht/events"
	"dht/nodes/access"
	"dht/nodes/redis/command"
	"dht/nodes/tcp/resp"
)

// authentication is who is at the other end of a connection, as far as that is proven. Without users everybody is
// authenticated.
type authentication struct {
	user          *access.User    // nil before, and where there are no users
	authenticated atomic.Bool     // other goroutines see it
	usersChanged  <-chan struct{} // closed when user may have been removed; nil: nobody can remove it
	preAuthCount  int             // commands so far without authentication
	authDeadline  time.Time       // by then there must be one
}

const (
	errNoAuth command.Error = "NOAUTH Authentication required."
	// Before authentication a client may send a few short commands.
	preAuthArgs     = 10
	preAuthBytes    = 16 << 10
	preAuthCommands = 16
)

func preAuthLimits() resp.Limits {
	return resp.Limits{Args: preAuthArgs, Bulk: preAuthBytes, Command: preAuthBytes}
}

func userLimits() resp.Limits {
	return resp.Limits{Args: maxArgs, Bulk: maxBulk, Command: maxCommand, Skip: maxSkip}
}

// identify authenticates a client by its certificate, if it has one. Where there are no users that is not needed.
func (s *session) identify() error {
	s.authDeadline = time.Now().Add(s.server.ClientTimeout / 3)
	if s.server.TLS != nil {
		if err := s.handshakeTLS(); err != nil {
			return err
		}
	}
	if s.server.Users == nil || s.user != nil {
		s.setUser(s.user, nil)
		return nil
	}
	s.in.Limit(preAuthLimits())
	return nil
}

// handshakeTLS encrypts the connection. A client that does not speak TLS gets an answer that says so.
func (s *session) handshakeTLS() error {
	ctx, cancel := context.WithDeadline(s.server.ctx, s.authDeadline)
	defer cancel()
	err := s.tls.HandshakeContext(ctx)
	if plain := (tls.RecordHeaderError{}); errors.As(err, &plain) && plain.Conn != nil {
		_ = plain.Conn.SetWriteDeadline(time.Now().Add(time.Second))
		_, _ = plain.Conn.Write([]byte("-ERR this node speaks TLS only: redis-cli --tls --cacert ca.pem, " +
			"or dht -c with its cluster file\r\n"))
	}
	if err == nil {
		s.wire.handshakeLeft = -1
		s.user = access.ByCertificate(s.tls.ConnectionState())
	}
	return err
}

// setUser carries out commands for user from now on.
func (s *session) setUser(user *access.User, usersChanged <-chan struct{}) {
	s.user, s.usersChanged = user, usersChanged
	s.in.Limit(userLimits())
	s.authenticated.Store(true)
}

// logOut ends the authentication by a password. One by a certificate lasts as long as the connection.
func (s *session) logOut() {
	if s.usersChanged == nil {
		return
	}
	s.user, s.usersChanged, s.peer = nil, nil, false
	s.authenticated.Store(false)
	s.preAuthCount, s.authDeadline = 0, time.Now().Add(s.server.ClientTimeout/3)
	s.in.Limit(preAuthLimits())
}

// revalidate logs out a user who was removed or changed.
func (s *session) revalidate() {
	select {
	case <-s.usersChanged:
	default:
		return
	}
	s.usersChanged = s.server.Users.Changed()
	if !s.server.Users.IsCurrent(s.user) {
		s.logOut()
	}
}

// authenticate takes a user's name and password. Without users it accepts the default one with any password, as Redis
// does without a password.
func (s *session) authenticate(name, password []byte) error {
	if s.server.Users == nil {
		if string(name) != "default" {
			return errWrongPass
		}
		return nil
	}
	usersChanged := s.server.Users.Changed() // before: the user may be removed meanwhile
	user, err := s.server.Users.Authenticate(s.server.ctx, s.conn.RemoteAddr().String(), string(name), string(password))
	if errors.Is(err, events.ErrRefused) {
		return errWrongPass
	}
	if err == nil {
		s.setUser(user, usersChanged)
	}
	return err
}

// authorize returns nil if the client may send a command, which is nil if there is none of that name.
func (s *session) authorize(c *handler, args [][]byte) error {
	s.revalidate()
	switch {
	case !s.authenticated.Load():
		if s.preAuthCount++; s.preAuthCount > preAuthCommands {
			s.quit = true
		} else if c != nil && c.preAuth {
			return nil
		}
		return errNoAuth
	case s.user == nil:
		return nil
	case c.role != "":
		return noPermission(s.user.Require(c.role, strings.ReplaceAll(c.name, "|", " ")))
	case c.keys == command.NoKeys: // listings and commands about channels check their arguments themselves
		return nil
	}
	op := events.OpGet
	if c.write {
		op = events.OpPut
	}
	return noPermission(c.keys.Each(args, func(key []byte) error { return s.user.MayUse(op, key) }))
}

// noPermission is the error of a user who lacks a right, in the word by which clients know it; nil where err is.
func noPermission(err error) error {
	if err == nil {
		return nil
	}
	return command.Error("NOPERM " + strings.TrimPrefix(err.Error(), events.ErrRefused.Error()+": "))
}

// newInput is where commands are read from. With TLS the first read must come after [session.handshakeTLS].
func (s *session) newInput() io.Reader {
	if s.server.TLS == nil {
		return s.conn
	}
	s.wire = &wire{s.conn, &s.outbox, maxHandshake}
	s.tls = tls.Server(s.wire, s.server.TLS)
	return s.tls
}

// wire is the connection below TLS.
type wire struct {
	net.Conn
	outbox        *outbox
	handshakeLeft int // bytes that may still come in the handshake; negative after it
}

// Write queues encrypted bytes, so that it ends in time: after a write that did not, TLS gives up the connection.
func (w *wire) Write(b []byte) (int, error) {
	if err := w.outbox.write(b); err != nil {
		return 0, err
	}
	return len(b), nil
}

// Read bounds the handshake: TLS itself would keep 64 KiB for a client that nobody knows yet.
func (w *wire) Read(b []byte) (int, error) {
	if w.handshakeLeft < 0 {
		return w.Conn.Read(b)
	}
	if w.handshakeLeft == 0 {
		return 0, errHandshakeTooLong
	}
	n, err := w.Conn.Read(b[:min(len(b), w.handshakeLeft)])
	w.handshakeLeft -= n
	return n, err
}

// maxHandshake has room for several certificates; a node sends one.
const maxHandshake = 8 << 10

var errHandshakeTooLong = errors.New("the handshake is too long")

// evictUnauthenticated closes the oldest connection without authentication, for one more. It is called with mu held.
func (s *Server) evictUnauthenticated() {
	if s.TLS == nil && s.Users == nil { // who has not been let in yet has only just come
		return
	}
	var oldest *session
	for other := range s.sessions {
		if !other.authenticated.Load() && (oldest == nil || other.id < oldest.id) {
			oldest = other
		}
	}
	if oldest != nil {
		delete(s.sessions, oldest)
		_ = oldest.conn.Close() // not by TLS, which would write first
	}
}

func replyPing(s *session, c *call) error {
	switch {
	case len(c.Args) > 2:
		return command.WrongArity("ping")
	case s.inSubscribeMode():
		s.out.Array(2)
		s.out.Text("pong")
		s.out.Bulk(bytes.Join(c.Args[1:], nil))
	case len(c.Args) == 1:
		s.out.Simple("PONG")
	default:
		s.out.Bulk(c.Args[1])
	}
	return nil
}

func replyEcho(s *session, c *call) error {
	s.out.Bulk(c.Args[1])
	return nil
}

const (
	errNoPassword command.Error = "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?"
	errWrongPass  command.Error = "WRONGPASS invalid username-password pair or user is disabled."
	errNoProto    command.Error = "NOPROTO unsupported protocol version"
	errHelloFirst command.Error = "NOAUTH HELLO must be called with the client already authenticated, otherwise the " +
		"HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol " +
		"version at the same time"
)

// replyHello answers HELLO [protover [AUTH user password] [SETNAME name]].
func replyHello(s *session, c *call) error {
	proto, name := s.out.Proto, s.name
	if len(c.Args) > 1 {
		n, err := command.ParseInt(c.Args[1])
		if err != nil {
			return command.Error("ERR Protocol version is not an integer or out of range")
		}
		if n != 2 && n != 3 {
			return errNoProto
		}
		proto = int(n)
	}
	for i := 2; i < len(c.Args); i++ {
		switch left := len(c.Args) - i - 1; {
		case strings.EqualFold(string(c.Args[i]), "AUTH") && left >= 2:
			if err := s.authenticate(c.Args[i+1], c.Args[i+2]); err != nil {
				return err
			}
			i += 2
		case strings.EqualFold(string(c.Args[i]), "SETNAME") && left >= 1:
			i++
			if name = string(c.Args[i]); !isClientName(name) {
				return errClientName
			}
		default:
			return command.Error("ERR Syntax error in HELLO option '" + string(c.Args[i]) + "'")
		}
	}
	if !s.authenticated.Load() {
		return errHelloFirst
	}
	s.setProtocol(proto)
	s.setName(name)
	writeHello(s)
	return nil
}

// setProtocol chooses which RESP the client reads.
func (s *session) setProtocol(proto int) {
	if s.out.Proto = proto; s.subscriber != nil {
		s.subscriber.proto.Store(int32(proto))
	}
}

func writeHello(s *session) {
	out := &s.out
	out.Map(7)
	out.Text("server")
	out.Text("redis")
	out.Text("version")
	out.Text(redisVersion)
	out.Text("proto")
	out.Int(int64(max(out.Proto, 2)))
	out.Text("id")
	out.Int(s.id)
	out.Text("mode")
	out.Text("standalone")
	out.Text("role")
	out.Text("master")
	out.Text("modules")
	out.Array(0)
}

func replyAuth(s *session, c *call) error {
	name, password := []byte("default"), c.Args[1]
	switch {
	case len(c.Args) == 3:
		name, password = c.Args[1], c.Args[2]
	case len(c.Args) > 3:
		return command.ErrSyntax
	case s.server.Users == nil:
		return errNoPassword
	}
	err := s.authenticate(name, password)
	if err == nil {
		s.out.Simple("OK")
	}
	return err
}

// beginSelect takes 0, the only database. A client that means another one of the 16
// that Redis has must not work on this one, should it not look at the reply: what
// follows is refused until it selects 0.
func beginSelect(s *session, c *call) error {
	n, err := command.ParseInt(c.Args[1])
	if err != nil {
		return err
	}
	if n >= 0 && n < 16 {
		s.database = n
	}
	if n != 0 {
		return command.ErrDatabase
	}
	return nil
}

const (
	errOtherDatabase command.Error = "ERR not carried out: this connection selected a database that is not here, there is only database 0"
)

func replyQuit(s *session, _ *call) error {
	s.out.Simple("OK")
	s.quit = true
	return nil
}

func beginReset(s *session, _ *call) error {
	s.unmonitor()
	s.unsubscribe()
	s.logOut()
	s.discardTransaction()
	s.database, s.env.Level, s.ownView = 0, "", s.server.OwnView
	return nil
}

func replyReset(s *session, _ *call) error {
	s.untrack()
	s.setProtocol(0)
	s.unmute()
	s.setName("")
	s.out.Simple("RESET")
	return nil
}
