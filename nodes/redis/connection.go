package redis

import (
	"bytes"
	"strings"

	"dht/nodes/redis/command"
)

func replyPing(s *session, c *call) error {
	switch {
	case len(c.Args) > 2:
		return command.WrongArity("ping")
	case s.listensOnly():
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
	s.speak(proto)
	s.rename(name)
	writeHello(s)
	return nil
}

// speak chooses which RESP the client reads.
func (s *session) speak(proto int) {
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
	errElsewhere command.Error = "ERR not carried out: this connection selected a database that is not here, there is only database 0"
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
	s.forgetTransaction()
	s.database, s.env.Level, s.ownView = 0, "", s.server.OwnView
	return nil
}

func replyReset(s *session, _ *call) error {
	s.untrack()
	s.speak(0)
	s.unmute()
	s.rename("")
	s.out.Simple("RESET")
	return nil
}
